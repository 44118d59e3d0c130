# As in cluster.yaml, for EtcdSnapshot.
- case: into S3
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: "https://s3.example.com", bucket: b, credentialsSecretRef: {name: c}}}}
- case: into S3 with everything
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: "https://s3.example.com", bucket: b, key: prefix, credentialsSecretRef: {name: c}, region: eu-1, forcePathStyle: true}}}
- case: into S3 by workload identity
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: "https://s3.example.com", bucket: b, credentialsSecretRef: {}}}}
- case: into S3 with a CA
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: e, bucket: b, credentialsSecretRef: {name: c}, caSecretRef: {name: a, key: k, optional: false}, insecureSkipTLSVerify: false}}}
- case: into S3 that is not verified
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: e, bucket: b, credentialsSecretRef: {name: c}, insecureSkipTLSVerify: true}}}
- case: into S3 with a CA that is not verified
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: e, bucket: b, credentialsSecretRef: {name: c}, caSecretRef: {name: a, key: k}, insecureSkipTLSVerify: true}}}
  refused: not both
- case: into S3 with an optional CA
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: e, bucket: b, credentialsSecretRef: {name: c}, caSecretRef: {name: a, key: k, optional: true}}}}
  refused: cannot be optional
- case: into a volume
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c}}}
- case: into a directory of a volume
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c, subPath: a/b}}}
- case: of a prefix
  spec: {clusterRef: {name: db}, prefix: /a/, destination: {pvc: {claimName: c}}}
- case: of a prefix without its slash
  spec: {clusterRef: {name: db}, prefix: /a, destination: {pvc: {claimName: c}}}
  refused: ends with a slash
- case: of an empty prefix
  spec: {clusterRef: {name: db}, prefix: "", destination: {pvc: {claimName: c}}}
  refused: ends with a slash
- case: a prefix that stays
  was: {clusterRef: {name: db}, prefix: /a/, destination: {pvc: {claimName: c}}}
  spec: {clusterRef: {name: db}, prefix: /a/, destination: {pvc: {claimName: c}}}
- case: a prefix that is added
  was: {clusterRef: {name: db}, destination: {pvc: {claimName: c}}}
  spec: {clusterRef: {name: db}, prefix: /a/, destination: {pvc: {claimName: c}}}
  refused: prefix cannot be changed
- case: a prefix that is removed
  was: {clusterRef: {name: db}, prefix: /a/, destination: {pvc: {claimName: c}}}
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c}}}
  refused: prefix cannot be changed
- case: into two places
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c}, s3: {endpoint: "https://s3.example.com", bucket: b, credentialsSecretRef: {name: c}}}}
  refused: exactly one of s3, azure, gcs and pvc
- case: into nowhere
  spec: {clusterRef: {name: db}, destination: {}}
  refused: exactly one of s3, azure, gcs and pvc
- case: into one place and a null
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c}, s3: null}}
- case: without a destination
  spec: {clusterRef: {name: db}}
  refused: destination
- case: without a cluster
  spec: {destination: {pvc: {claimName: c}}}
  refused: clusterRef
- case: S3 without an endpoint
  spec: {clusterRef: {name: db}, destination: {s3: {bucket: b, credentialsSecretRef: {name: c}}}}
  refused: endpoint
- case: S3 without credentials
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: "https://s3.example.com", bucket: b}}}
  refused: credentialsSecretRef
- case: S3 with an empty bucket
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: "https://s3.example.com", bucket: "", credentialsSecretRef: {name: c}}}}
  refused: bucket
- case: a volume without a name
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: ""}}}
  refused: claimName
- case: credentials with a name that no Secret can have
  spec: {clusterRef: {name: db}, destination: {s3: {endpoint: e, bucket: b, key: k, credentialsSecretRef: {name: "a b"}}}}
  refused: destination.s3.credentialsSecretRef.name must be a valid name
- case: a name that no claim can have
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: a/b, subPath: a.db}}}
  refused: destination.pvc.claimName must be a valid name
- case: a name that no cluster can have
  spec: {clusterRef: {name: "?"}, destination: {pvc: {claimName: c, subPath: a.db}}}
  refused: clusterRef.name must be a valid name
