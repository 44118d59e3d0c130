# As in cluster.yaml, for EtcdPrefixRestore.
- case: from a volume
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
- case: in place of existing keys
  spec: {clusterRef: {name: db}, prefix: /a/, existingKeys: Replace, source: {pvc: {claimName: c, subPath: a.db}}}
- case: an unknown word for existing keys
  spec: {clusterRef: {name: db}, prefix: /a/, existingKeys: Merge, source: {pvc: {claimName: c, subPath: a.db}}}
  refused: existingKeys
- case: a point in a folder, for keys that begin with any text
  spec: {clusterRef: {name: db}, prefix: /café, existingKeys: Keep, source: {pvc: {claimName: c}, target: {revision: 7}}}
- case: an empty prefix
  spec: {clusterRef: {name: db}, prefix: "", source: {pvc: {claimName: c, subPath: a.db}}}
  refused: must not be empty
- case: a prefix with a control character
  spec: {clusterRef: {name: db}, prefix: "/a\n", source: {pvc: {claimName: c, subPath: a.db}}}
  refused: prefix
- case: a folder that may be empty
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c}, target: {latest: true, allowEmpty: true}}}
  refused: must not empty the prefix
- case: a revision, or nothing
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c}, target: {revision: 7, allowEmpty: true}}}
  refused: allowEmpty needs latest
- case: a cluster without a name
  spec: {clusterRef: {name: ""}, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
  refused: must name the EtcdCluster
- case: from nowhere
  spec: {clusterRef: {name: db}, prefix: /a/, source: {}}
  refused: exactly one of s3, azure, gcs and pvc
- case: a volume without a path
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c}}}
  refused: exact path
- case: a bucket without a key
  spec: {clusterRef: {name: db}, prefix: /a/, source: {s3: {endpoint: "https://s3.example.com", bucket: b, credentialsSecretRef: {name: c}}}}
  refused: exact key
- case: a spec that stays
  was: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
- case: a spec that changes
  was: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
  spec: {clusterRef: {name: db}, prefix: /b/, source: {pvc: {claimName: c, subPath: a.db}}}
  refused: cannot be changed
- case: credentials with a name that no Secret can have
  spec: {clusterRef: {name: db}, prefix: /a/, source: {s3: {endpoint: e, bucket: b, key: k, credentialsSecretRef: {name: "a b"}}}}
  refused: source.s3.credentialsSecretRef.name must be a valid name
- case: a name that no claim can have
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: a/b, subPath: a.db}}}
  refused: source.pvc.claimName must be a valid name
- case: a name that no cluster can have
  spec: {clusterRef: {name: "?"}, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
  refused: clusterRef.name must be a valid name
- case: a target that names no point
  spec: {clusterRef: {name: db}, prefix: /a/, source: {pvc: {claimName: c}, target: {}}}
  refused: exactly one of latest
- case: an undo
  spec: {clusterRef: {name: db}, clusterID: ab, undo: {revisions: "8125-8127,8130", deletes: true}, match: ["/a/*"]}
- case: an undo with a backup
  spec: {clusterRef: {name: db}, clusterID: ab, undo: {revisions: "7"}, source: {pvc: {claimName: c}, target: {latest: true}}}
- case: an undo from a file
  spec: {clusterRef: {name: db}, clusterID: ab, undo: {revisions: "7"}, source: {pvc: {claimName: c, subPath: a.db}}}
  refused: folder of the continuous backup
- case: an undo that replaces
  spec: {clusterRef: {name: db}, clusterID: ab, undo: {revisions: "7"}, existingKeys: Replace}
  refused: Remove existingKeys
- case: an undo of a time
  spec: {clusterRef: {name: db}, clusterID: ab, undo: {revisions: 10m}}
  refused: revisions
- case: a revision of etcd, for a pattern
  spec: {clusterRef: {name: db}, clusterID: ab, revision: 7, match: ["/a/**"], existingKeys: Keep}
- case: a revision and a source
  spec: {clusterRef: {name: db}, clusterID: ab, revision: 7, prefix: /a/, source: {pvc: {claimName: c, subPath: a.db}}}
  refused: set one of
- case: neither a revision nor a source
  spec: {clusterRef: {name: db}, prefix: /a/}
  refused: set one of
- case: revisions of no known cluster
  spec: {clusterRef: {name: db}, undo: {revisions: "7"}}
  refused: need clusterID
