# As in cluster.yaml, for EtcdMember.
- case: what a member needs, and the defaults
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t}
  stored: {replicas: 1, storage: {size: 1Gi, medium: ""}, initialCluster: ""}
- case: initialCluster is written even when empty
  spec: {clusterName: db, version: 3.6.16, storage: {}, clusterToken: t}
  refused: initialCluster
- case: clusterToken is needed
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: ""}
  refused: clusterToken
- case: storage is needed
  spec: {clusterName: db, version: 3.6.16, initialCluster: "", clusterToken: t}
  refused: storage
- case: a version is needed
  spec: {clusterName: db, storage: {}, initialCluster: "", clusterToken: t}
  refused: version
- case: a version has three numbers
  spec: {clusterName: db, version: latest, storage: {}, initialCluster: "", clusterToken: t}
  refused: spec.version
- case: clusterName is not empty
  spec: {clusterName: "", version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t}
  refused: clusterName
- case: a member is one Pod, not none
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, replicas: 0}
  refused: replicas
- case: a member is one Pod, not two
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, replicas: 2}
  refused: replicas
- case: annotations that no spec has room for
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, additionalMetadata: {annotations: {a: FORTY_KB-FORTY_KB}}}
  refused: more than 64 KiB
- case: cipher suites with TLS 1.3
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, options: {tlsMinVersion: TLS1.3, cipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}}
  refused: cipherSuites cannot be combined
- case: cipher suites that HTTP/2 cannot use
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, options: {cipherSuites: [TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]}}
  refused: HTTP/2 requires one
- case: a repository with a tag
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, imageRepository: "etcd:v3.6.16"}
  refused: write a repository without a tag
- case: a suffix that changes the version
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, imageTagSuffix: "6"}
  refused: It cannot begin with a digit
- case: every field
  name: db-x7k2p
  spec:
    clusterName: db
    version: 3.6.16
    storage: {size: 1Gi, medium: Memory}
    resources: {}
    additionalMetadata: {labels: {a: b}}
    affinity: {}
    topologySpreadConstraints: []
    options: {snapshotCount: 10000, heartbeatIntervalMs: 200, electionTimeoutMs: 2000, logLevel: warn}
    imagePullSecrets: [{name: a}]
    priorityClassName: a
    tolerations: [{operator: Exists}]
    nodeSelector: {a: b}
    bootstrap: true
    initialCluster: db-x7k2p=http://db-x7k2p.db.ns.svc:2380
    clusterToken: ns-db-1
    replicas: 1
    dormant: true
    tls: {clientServerSecretRef: {name: a}, clientMTLS: true, peerSecretRef: {name: b}, peerAutoTLS: false}
    restore: {source: {pvc: {claimName: c, subPath: a.db}}}
  stored: {tls: {clientMTLS: true, peerAutoTLS: false}, dormant: true, bootstrap: true}
- case: a member learns its initialCluster later
  was: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "a=http://a:2380", clusterToken: t}
- case: a member follows a growing size
  was: {clusterName: db, version: 3.6.16, storage: {size: 1Gi}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {size: 2Gi}, initialCluster: "", clusterToken: t}
- case: a member's size cannot shrink
  was: {clusterName: db, version: 3.6.16, storage: {size: 2Gi}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {size: 1Gi}, initialCluster: "", clusterToken: t}
  refused: storage.size cannot shrink
- case: a member's size cannot shrink to an integer
  was: {clusterName: db, version: 3.6.16, storage: {size: 2Gi}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {size: 1073741824}, initialCluster: "", clusterToken: t}
  refused: storage.size cannot shrink
- case: a member cannot get a class
  was: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {storageClassName: ""}, initialCluster: "", clusterToken: t}
  refused: storageClassName cannot be added to or removed
- case: a member's class cannot change
  was: {clusterName: db, version: 3.6.16, storage: {storageClassName: fast}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {storageClassName: slow}, initialCluster: "", clusterToken: t}
  refused: storageClassName cannot be changed
- case: a member's medium cannot change
  was: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t}
  spec: {clusterName: db, version: 3.6.16, storage: {medium: Memory}, initialCluster: "", clusterToken: t}
  refused: storage.medium cannot be changed
- case: a member's etcd would not start with fewer than five heartbeats in an election timeout
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, options: {heartbeatIntervalMs: 201}}
  refused: electionTimeoutMs must be at least 5 times heartbeatIntervalMs
- case: a member has no update strategy
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, updateStrategy: {type: OnDelete}}
  stored: {updateStrategy: null}
- case: a restore names the snapshot itself
  spec: {clusterName: db, version: 3.6.16, storage: {}, initialCluster: "", clusterToken: t, restore: {source: {pvc: {claimName: c}}}}
  refused: restore.source.pvc.subPath must be the exact path
