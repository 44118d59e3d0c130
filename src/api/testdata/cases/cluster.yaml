# What the API server must accept and refuse for an EtcdCluster. Read by the client-side test (src/api/tests/rules.rs)
# and by the one on a real API server (tests/e2e/on_testbed/crds.rs). Specs are raw on purpose: typed values hide mistakes.
#
#   case     what must hold
#   name     metadata.name; "db" when absent
#   was      the stored spec, when the case is an update
#   spec     the spec that is sent
#   refused  words that the answer must contain; absent means accepted
#   stored   what must be found in the stored spec afterwards, and null for what must not be there

- case: a version is all that a cluster needs, and the defaults are stored
  spec: {version: 3.6.16}
  stored: {replicas: 3, storage: {size: 1Gi, medium: ""}, progressDeadlineSeconds: 600, tls: null, auth: null, bootstrap: null}
- case: a version is needed
  spec: {}
  refused: version
- case: a version has three numbers
  spec: {version: "3.6"}
  refused: write a version of three numbers
- case: a retention in days gets a sentence
  spec: {version: 3.6.16, options: {autoCompactionRetention: 1d}}
  refused: For a day, write 24h
- case: a size with B gets a sentence
  spec: {version: 3.6.16, storage: {size: 4GB}}
  refused: write a quantity without B
- case: memory with B gets a sentence
  spec: {version: 3.6.16, resources: {limits: {cpu: 1, memory: 4GB}}}
  refused: write a quantity without B
- case: a version may have the v of its tag
  spec: {version: v3.6.16}
- case: replicas 0 is a paused cluster
  spec: {version: 3.6.16, replicas: 0}
- case: replicas cannot be negative
  spec: {version: 3.6.16, replicas: -1}
  refused: spec.replicas
- case: replicas may be even
  spec: {version: 3.6.16, replicas: 4}
- case: replicas have no upper limit
  spec: {version: 3.6.16, replicas: 11}
- case: the deadline is at least a second
  spec: {version: 3.6.16, progressDeadlineSeconds: 0}
  refused: spec.progressDeadlineSeconds
- case: explicit nulls are pruned, and the defaults apply
  spec: {version: 3.6.16, replicas: null, storage: null, progressDeadlineSeconds: null, tls: null, auth: null, bootstrap: null, resources: null, affinity: null, topologySpreadConstraints: null, options: null, imagePullSecrets: null, additionalMetadata: null, priorityClassName: null, tolerations: null, nodeSelector: null, updateStrategy: null}
  stored: {replicas: 3, storage: {size: 1Gi, medium: ""}, progressDeadlineSeconds: 600, tls: null, auth: null, bootstrap: null, resources: null, affinity: null, options: null, priorityClassName: null, tolerations: null, nodeSelector: null, updateStrategy: null}
- case: explicit nulls inside of storage are pruned too
  spec: {version: 3.6.16, storage: {size: null, medium: null, storageClassName: null}}
  stored: {storage: {size: 1Gi, medium: "", storageClassName: null}}
- case: a null does not count as present for a rule
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}, certManager: null}}}
- case: a null does not count as present for a rule, the other way round
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: null, certManager: null}}}
  refused: exactly one of serverSecretRef, certManager and selfSigned
- case: an unknown field is pruned
  spec: {version: 3.6.16, sunshine: true}
  stored: {sunshine: null}

# Names
- case: a name of 56 characters fits all derived names
  name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
  spec: {version: 3.6.16}
- case: a name of 57 characters does not
  name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
  spec: {version: 3.6.16}
  refused: at most 56 characters
- case: a name with a dot cannot be the name of a Service
  name: a.b
  spec: {version: 3.6.16}
  refused: must not contain a dot
- case: a name may begin with a digit, which Services allow since Kubernetes 1.36
  name: 1db
  spec: {version: 3.6.16}

# Storage: numbers where text is expected, immutability, growth.
- case: an integer is a size, and stays one
  spec: {version: 3.6.16, storage: {size: 1073741824}}
  stored: {storage: {size: 1073741824}}
- case: an integer of 0 with Memory gets the readable refusal
  spec: {version: 3.6.16, storage: {size: 0, medium: Memory}}
  refused: storage.size must be greater than 0
- case: a text of 0 with Memory gets the same refusal
  spec: {version: 3.6.16, storage: {size: "0", medium: Memory}}
  refused: storage.size must be greater than 0
- case: an integer can be compared with a text
  was: {version: 3.6.16, storage: {size: 1Gi}}
  spec: {version: 3.6.16, storage: {size: 2147483648}}
- case: a size can shrink to an integer
  was: {version: 3.6.16, storage: {size: 2Gi}}
  spec: {version: 3.6.16, storage: {size: 1073741824}}
- case: a size is a quantity
  spec: {version: 3.6.16, storage: {size: ten gigabytes}}
  refused: spec.storage.size
- case: Memory with a size
  spec: {version: 3.6.16, storage: {size: 512Mi, medium: Memory}}
- case: Memory with the default size
  spec: {version: 3.6.16, storage: {medium: Memory}}
  stored: {storage: {size: 1Gi, medium: Memory}}
- case: a medium is "" or Memory
  spec: {version: 3.6.16, storage: {medium: Disk}}
  refused: spec.storage.medium
- case: Memory cannot be created paused
  spec: {version: 3.6.16, replicas: 0, storage: {medium: Memory}}
  refused: replicas 0 cannot be combined with storage.medium Memory
- case: Memory cannot be paused later
  was: {version: 3.6.16, replicas: 3, storage: {medium: Memory}}
  spec: {version: 3.6.16, replicas: 0, storage: {medium: Memory}}
  refused: replicas 0 cannot be combined with storage.medium Memory
- case: a cluster on volumes can be paused later
  was: {version: 3.6.16, replicas: 3}
  spec: {version: 3.6.16, replicas: 0}
- case: a size can shrink
  was: {version: 3.6.16, storage: {size: 1Gi}}
  spec: {version: 3.6.16, storage: {size: 512Mi}}
- case: a size can grow
  was: {version: 3.6.16, storage: {size: 1Gi}}
  spec: {version: 3.6.16, storage: {size: 2Gi}}
- case: a size may be written differently
  was: {version: 3.6.16, storage: {size: 1Gi}}
  spec: {version: 3.6.16, storage: {size: 1024Mi}}
- case: taking a size away is a shrink when the default is smaller
  was: {version: 3.6.16, storage: {size: 2Gi}}
  spec: {version: 3.6.16, storage: {}}
- case: taking the whole storage away is a shrink when the default is smaller
  was: {version: 3.6.16, storage: {size: 2Gi}}
  spec: {version: 3.6.16}
- case: medium, absent to set
  was: {version: 3.6.16}
  spec: {version: 3.6.16, storage: {medium: Memory}}
  refused: storage.medium cannot be changed
- case: medium, set to absent
  was: {version: 3.6.16, storage: {medium: Memory}}
  spec: {version: 3.6.16, storage: {size: 1Gi}}
  refused: storage.medium cannot be changed
- case: medium, set to other
  was: {version: 3.6.16, storage: {medium: Memory}}
  spec: {version: 3.6.16, storage: {medium: ""}}
  refused: storage.medium cannot be changed
- case: medium, the whole storage taken away
  was: {version: 3.6.16, storage: {medium: Memory}}
  spec: {version: 3.6.16}
  refused: storage.medium cannot be changed
- case: an absent medium and "" are the same
  was: {version: 3.6.16}
  spec: {version: 3.6.16, storage: {medium: ""}}
- case: storageClassName, absent to set
  was: {version: 3.6.16}
  spec: {version: 3.6.16, storage: {storageClassName: fast}}
- case: storageClassName, absent to empty
  was: {version: 3.6.16}
  spec: {version: 3.6.16, storage: {storageClassName: ""}}
- case: storageClassName, set to absent
  was: {version: 3.6.16, storage: {storageClassName: fast}}
  spec: {version: 3.6.16}
- case: storageClassName, set to null
  was: {version: 3.6.16, storage: {storageClassName: fast}}
  spec: {version: 3.6.16, storage: {storageClassName: null}}
- case: storageClassName, set to other
  was: {version: 3.6.16, storage: {storageClassName: fast}}
  spec: {version: 3.6.16, storage: {storageClassName: slow}}
- case: an empty storageClassName is kept apart from an absent one
  spec: {version: 3.6.16, storage: {storageClassName: ""}}
  stored: {storage: {storageClassName: ""}}
- case: an unrelated edit with a storageClassName
  was: {version: 3.6.16, storage: {storageClassName: fast}}
  spec: {version: 3.6.17, replicas: 5, storage: {storageClassName: fast, size: 2Gi}}

# TLS
- case: TLS from Secrets
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}, operatorClientSecretRef: {name: b}}, peer: {secretRef: {name: c}}}}
- case: TLS from cert-manager, the kind of issuer defaults
  spec: {version: 3.6.16, tls: {client: {certManager: {serverIssuerRef: {name: a}, operatorClientIssuerRef: {name: b, kind: ClusterIssuer}}}, peer: {certManager: {issuerRef: {name: c}}}}}
  stored: {tls: {client: {certManager: {serverIssuerRef: {kind: Issuer}, operatorClientIssuerRef: {kind: ClusterIssuer}}}, peer: {certManager: {issuerRef: {kind: Issuer}}}}}
- case: TLS on the client port only
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}}
- case: TLS on the peer port only
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: c}}}}
- case: an empty tls is plain
  spec: {version: 3.6.16, tls: {}}
- case: client TLS from two sources
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}, certManager: {serverIssuerRef: {name: a}}}}}
  refused: exactly one of serverSecretRef, certManager and selfSigned
- case: client TLS from no source
  spec: {version: 3.6.16, tls: {client: {}}}
  refused: exactly one of serverSecretRef, certManager and selfSigned
- case: only the operator's own Secret
  spec: {version: 3.6.16, tls: {client: {operatorClientSecretRef: {name: b}}}}
  refused: exactly one of serverSecretRef, certManager and selfSigned
- case: cert-manager together with the operator's own Secret
  spec: {version: 3.6.16, tls: {client: {certManager: {serverIssuerRef: {name: a}}, operatorClientSecretRef: {name: b}}}}
  refused: operatorClientSecretRef cannot be combined with certManager
- case: peer TLS from two sources
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: a}, certManager: {issuerRef: {name: a}}}}}
  refused: exactly one of secretRef, certManager, selfSigned and plaintext
- case: peer TLS from no source
  spec: {version: 3.6.16, tls: {peer: {}}}
  refused: exactly one of secretRef, certManager, selfSigned and plaintext
- case: TLS that the operator signs
  spec: {version: 3.6.16, tls: {client: {selfSigned: {}}, peer: {selfSigned: {}}}}
- case: TLS that the operator signs, together with a Secret
  spec: {version: 3.6.16, tls: {peer: {selfSigned: {}, secretRef: {name: a}}}}
  refused: exactly one of secretRef, certManager, selfSigned and plaintext
- case: TLS that the operator signs, together with the operator's own Secret
  spec: {version: 3.6.16, tls: {client: {selfSigned: {}, operatorClientSecretRef: {name: b}}}}
  refused: operatorClientSecretRef cannot be combined with selfSigned
- case: an issuer has a name
  spec: {version: 3.6.16, tls: {peer: {certManager: {issuerRef: {name: ""}}}}}
  refused: issuerRef.name
- case: an issuer is of a known kind
  spec: {version: 3.6.16, tls: {peer: {certManager: {issuerRef: {name: a, kind: Notary}}}}}
  refused: issuerRef.kind must be Issuer or ClusterIssuer
- case: an external issuer is of any kind
  spec: {version: 3.6.16, tls: {peer: {certManager: {issuerRef: {name: a, kind: Notary, group: notary.example.com}}}}}
- case: an issuer of cert-manager's own group is of a known kind
  spec: {version: 3.6.16, tls: {peer: {certManager: {issuerRef: {name: a, kind: Notary, group: cert-manager.io}}}}}
  refused: issuerRef.kind must be Issuer or ClusterIssuer
- case: tls, absent to set
  was: {version: 3.6.16}
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}}
- case: tls, absent to empty
  was: {version: 3.6.16}
  spec: {version: 3.6.16, tls: {}}
- case: tls, set to absent
  was: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}}
  spec: {version: 3.6.16}
- case: tls, set to null
  was: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}}
  spec: {version: 3.6.16, tls: null}
- case: tls, another Secret
  was: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}}
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: b}}}}
- case: tls, clients must present a certificate from now on
  was: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}}
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}, operatorClientSecretRef: {name: b}}}}
- case: tls, a part added
  was: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}}
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}, client: {serverSecretRef: {name: a}}}}
- case: an unrelated edit with tls
  was: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}}
  spec: {version: 3.6.17, replicas: 5, tls: {peer: {secretRef: {name: a}}}}

# Authentication
- case: auth with what it needs
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
- case: auth that is off needs nothing
  spec: {version: 3.6.16, auth: {enabled: false}}
- case: an empty auth is off
  spec: {version: 3.6.16, auth: {}}
- case: auth without client TLS
  spec: {version: 3.6.16, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
  refused: auth.enabled needs tls.client
- case: client TLS turned off under auth
  was: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.16, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
  refused: auth.enabled needs tls.client
- case: auth with peer TLS only
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
  refused: auth.enabled needs tls.client
- case: auth without a password
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true}}
- case: auth, a Secret for root is named later
  was: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true}}
  spec: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true, rootCredentialsSecretRef: {name: b}}}
- case: auth, the Secret for root is no longer named
  was: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true, rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true}}
- case: auth, absent to set
  was: {version: 3.6.16}
  spec: {version: 3.6.16, auth: {}}
- case: auth, set to absent
  was: {version: 3.6.16, auth: {}}
  spec: {version: 3.6.16}
- case: auth, set to other
  was: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: false}}
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
- case: auth without TLS on request
  was: {version: 3.6.16}
  spec: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true, rootCredentialsSecretRef: {name: b}}}
- case: auth, enabled to absent
  was: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true, rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.16}
  refused: auth cannot be turned off
- case: auth, enabled to disabled
  was: {version: 3.6.16, auth: {enabled: true, allowPlaintext: true, rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.16, auth: {enabled: false, rootCredentialsSecretRef: {name: b}}}
  refused: auth cannot be turned off
- case: auth, another Secret
  was: {version: 3.6.16, auth: {rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.16, auth: {rootCredentialsSecretRef: {name: c}}}
  refused: auth cannot be changed to another rootCredentialsSecretRef
- case: auth, a Secret in place of no name
  was: {version: 3.6.16, auth: {rootCredentialsSecretRef: {}}}
  spec: {version: 3.6.16, auth: {rootCredentialsSecretRef: {name: c}}}
- case: auth, a Secret in place of a name with a space
  was: {version: 3.6.16, auth: {rootCredentialsSecretRef: {name: "b "}}}
  spec: {version: 3.6.16, auth: {rootCredentialsSecretRef: {name: b}}}
- case: auth, turned on together with the correction of a name
  was: {version: 3.6.16, tls: {client: {selfSigned: {}}}, auth: {rootCredentialsSecretRef: {}}}
  spec: {version: 3.6.16, tls: {client: {selfSigned: {}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: c}}}
- case: users, roles and prune can be set on an existing cluster
  was: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}, prune: true, users: [{name: u, passwordSecretRef: {name: c}, roles: [r]}, {name: "system:api"}], roles: [{name: r, permissions: [{prefix: "", access: read}, {key: a, access: write}]}]}}
- case: users without auth
  spec: {version: 3.6.16, auth: {users: [{name: u}]}}
  refused: auth.users and auth.roles need auth.enabled
- case: root as a user
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}, users: [{name: root}]}}
  refused: this user name is reserved
- case: a mark of the operator as a role
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}, roles: [{name: "etcd-operator:user:u"}]}}
  refused: this role name is reserved
- case: a path as the Secret of a user
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}, users: [{name: u, passwordSecretRef: {name: ../c}}]}}
  refused: passwordSecretRef.name
- case: a permission without keys
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}, roles: [{name: r, permissions: [{access: read}]}]}}
  refused: exactly one of prefix and key
- case: a range that ends before it begins
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}, roles: [{name: r, permissions: [{key: b, rangeEnd: a, access: read}]}]}}
  refused: rangeEnd needs a key
- case: an unrelated edit with auth
  was: {version: 3.6.16, auth: {rootCredentialsSecretRef: {name: b}}}
  spec: {version: 3.6.17, replicas: 1, auth: {rootCredentialsSecretRef: {name: b}}}

# Restore in place
- case: a restore in place after a snapshot
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, source: {pvc: {claimName: c, subPath: a.db}}, snapshotBefore: {destination: {pvc: {claimName: c}}}}}
- case: a restore in place that skips the snapshot
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, source: {pvc: {claimName: c, subPath: a.db}}, skipSnapshot: true}}
- case: a restore in place that says nothing of the snapshot
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, source: {pvc: {claimName: c, subPath: a.db}}}}
  refused: restoreInPlace needs either snapshotBefore
- case: a restore in place that takes and skips the snapshot
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, source: {pvc: {claimName: c, subPath: a.db}}, skipSnapshot: true, snapshotBefore: {destination: {pvc: {claimName: c}}}}}
  refused: restoreInPlace needs either snapshotBefore
- case: a restore in place without a path
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, source: {pvc: {claimName: c}}, skipSnapshot: true}}
  refused: restoreInPlace.source must name the snapshot itself
- case: a restore in place of data in memory
  spec: {version: 3.6.16, storage: {medium: Memory}, restoreInPlace: {clusterID: ab, source: {pvc: {claimName: c, subPath: a.db}}, skipSnapshot: true}}
  refused: restoreInPlace cannot be combined with storage.medium Memory

# Bootstrap
- case: a restore from S3
  spec: {version: 3.6.16, bootstrap: {restore: {source: {s3: {endpoint: "https://s3.example.com", bucket: b, key: a.db, credentialsSecretRef: {name: c}}}}}}
- case: a restore from a volume
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}
- case: a restore from S3 without a key
  spec: {version: 3.6.16, bootstrap: {restore: {source: {s3: {endpoint: "https://s3.example.com", bucket: b, credentialsSecretRef: {name: c}}}}}}
  refused: restore.source.s3.key must be the exact key
- case: a restore from S3 with an empty key
  spec: {version: 3.6.16, bootstrap: {restore: {source: {s3: {endpoint: "https://s3.example.com", bucket: b, key: "", credentialsSecretRef: {name: c}}}}}}
  refused: restore.source.s3.key must be the exact key
- case: a restore from a volume without a path
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c}}}}}
  refused: restore.source.pvc.subPath must be the exact path
- case: a restore from a volume with an empty path
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: ""}}}}}
  refused: restore.source.pvc.subPath must be the exact path
- case: a restore of the newest backup in a folder, or of none
  spec: {version: 3.6.16, bootstrap: {restore: {source: {gcs: {bucket: b}, target: {latest: true, allowEmpty: true}}}}}
- case: a restore to a revision, from the root of a volume
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c}, target: {revision: 1798000000000000}}}}}
- case: a restore from Azure without a key or a target
  spec: {version: 3.6.16, bootstrap: {restore: {source: {azure: {account: a, container: c}}}}}
  refused: needs the key of a snapshot, or a target
- case: a restore to two targets
  spec: {version: 3.6.16, bootstrap: {restore: {source: {gcs: {bucket: b}, target: {latest: true, revision: 5}}}}}
  refused: "exactly one of latest: true, time and revision"
- case: a restore to a revision, or of nothing
  spec: {version: 3.6.16, bootstrap: {restore: {source: {gcs: {bucket: b}, target: {revision: 5, allowEmpty: true}}}}}
  refused: allowEmpty needs latest
- case: a restore in place to a time
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, skipSnapshot: true, source: {gcs: {bucket: b}, target: {time: "2026-01-01T01:00:00+01:00"}}}}
- case: a restore in place of nothing
  spec: {version: 3.6.16, restoreInPlace: {clusterID: ab, skipSnapshot: true, source: {gcs: {bucket: b}, target: {latest: true, allowEmpty: true}}}}
  refused: never empties a cluster
- case: a restore from a copy of a member's database
  spec: {version: 3.6.16, bootstrap: {restore: {source: {allowMissingHash: true, pvc: {claimName: c, subPath: db}}}}}
  stored: {bootstrap: {restore: {source: {allowMissingHash: true, pvc: {claimName: c, subPath: db}}}}}
- case: a restore from two places
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}, s3: {endpoint: "https://s3.example.com", bucket: b, key: a.db, credentialsSecretRef: {name: c}}}}}}
  refused: exactly one of s3, azure, gcs and pvc
- case: a restore from nowhere
  spec: {version: 3.6.16, bootstrap: {restore: {source: {}}}}
  refused: exactly one of s3, azure, gcs and pvc
- case: a bucket has a name
  spec: {version: 3.6.16, bootstrap: {restore: {source: {s3: {endpoint: "https://s3.example.com", bucket: "", key: a.db, credentialsSecretRef: {name: c}}}}}}
  refused: s3.bucket
- case: a claim has a name
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: "", subPath: a.db}}}}}
  refused: pvc.claimName
- case: a restore into Memory
  spec: {version: 3.6.16, storage: {medium: Memory}, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}
  refused: bootstrap.restore cannot be combined with storage.medium Memory
- case: an empty bootstrap with Memory
  spec: {version: 3.6.16, storage: {medium: Memory}, bootstrap: {}}
- case: bootstrap, absent to set
  was: {version: 3.6.16}
  spec: {version: 3.6.16, bootstrap: {}}
  refused: bootstrap cannot be added to or removed
- case: bootstrap, set to absent
  was: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}
  spec: {version: 3.6.16}
  refused: bootstrap cannot be added to or removed
- case: bootstrap, set to other
  was: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: b.db}}}}}
  refused: bootstrap cannot be changed
- case: bootstrap, a restore added
  was: {version: 3.6.16, bootstrap: {}}
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}
  refused: bootstrap cannot be changed
- case: an unrelated edit with a bootstrap
  was: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}
  spec: {version: 3.6.17, replicas: 5, bootstrap: {restore: {source: {pvc: {claimName: c, subPath: a.db}}}}}

# Options
- case: all options
  spec: {version: 3.6.16, options: {quotaBackendBytes: 0, autoCompactionMode: revision, autoCompactionRetention: "1000", snapshotCount: 1}}
- case: a retention of several parts
  spec: {version: 3.6.16, options: {autoCompactionMode: periodic, autoCompactionRetention: 1h30m1.5s250ms}}
- case: durations as Go reads them
  spec: {version: 3.6.16, options: {autoCompactionRetention: .5h, watchProgressNotifyInterval: 500000us}}
- case: a quota cannot be negative
  spec: {version: 3.6.16, options: {quotaBackendBytes: -1}}
  refused: quotaBackendBytes
- case: a quota beyond 32 bits
  spec: {version: 3.6.16, options: {quotaBackendBytes: 8589934592}}
- case: a compaction mode is one of two
  spec: {version: 3.6.16, options: {autoCompactionMode: sometimes}}
  refused: autoCompactionMode
- case: a retention has units that etcd knows
  spec: {version: 3.6.16, options: {autoCompactionRetention: 1d}}
  refused: autoCompactionRetention
- case: a retention cannot be negative
  spec: {version: 3.6.16, options: {autoCompactionRetention: "-1"}}
  refused: autoCompactionRetention
- case: a snapshot count is at least 1
  spec: {version: 3.6.16, options: {snapshotCount: 0}}
  refused: snapshotCount
- case: all options of etcd's process at their least
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 1, electionTimeoutMs: 5, maxRequestBytes: 16384, maxTxnOps: 1, maxSnapshots: 1, maxWals: 1, logLevel: debug, metrics: basic}}
- case: all options of etcd's process at their most
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 10000, electionTimeoutMs: 50000, maxRequestBytes: 10485760, maxTxnOps: 65536, maxSnapshots: 100, maxWals: 100, logLevel: error, metrics: extensive}}
- case: no option of etcd's process is filled in
  spec: {version: 3.6.16, options: {logLevel: warn}}
  stored: {options: {heartbeatIntervalMs: null, electionTimeoutMs: null, maxRequestBytes: null, maxTxnOps: null, maxSnapshots: null, maxWals: null, metrics: null, logLevel: warn}}
- case: an option that is null is pruned
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: null, electionTimeoutMs: 500, logLevel: null, metrics: null}}
  stored: {options: {heartbeatIntervalMs: null, logLevel: null, metrics: null, electionTimeoutMs: 500}}
- case: five heartbeats fit into an election timeout exactly
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 300, electionTimeoutMs: 1500}}
- case: fewer than five heartbeats do not
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 300, electionTimeoutMs: 1499}}
  refused: electionTimeoutMs must be at least 5 times heartbeatIntervalMs
- case: an election timeout alone is measured by etcd's own heartbeat
  spec: {version: 3.6.16, options: {electionTimeoutMs: 499}}
  refused: electionTimeoutMs must be at least 5 times heartbeatIntervalMs
- case: a heartbeat alone is measured by etcd's own election timeout
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 201}}
  refused: electionTimeoutMs must be at least 5 times heartbeatIntervalMs
- case: a heartbeat alone may take all of etcd's own election timeout
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 200}}
- case: timing may be changed
  was: {version: 3.6.16, options: {heartbeatIntervalMs: 100}}
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 300, electionTimeoutMs: 3000}}
- case: taking the election timeout away may leave a heartbeat too slow
  was: {version: 3.6.16, options: {heartbeatIntervalMs: 300, electionTimeoutMs: 3000}}
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 300}}
  refused: electionTimeoutMs must be at least 5 times heartbeatIntervalMs
- case: cipher suites as Karmada lists them
  spec: {version: 3.6.16, options: {tlsMinVersion: TLS1.2, cipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305]}}
- case: cipher suites with TLS 1.3
  spec: {version: 3.6.16, options: {tlsMinVersion: TLS1.3, cipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}}
  refused: cipherSuites cannot be combined with tlsMinVersion TLS1.3
- case: cipher suites that HTTP/2 cannot use
  spec: {version: 3.6.16, options: {cipherSuites: [TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]}}
  refused: HTTP/2 requires one
- case: a cipher suite by OpenSSL's name
  spec: {version: 3.6.16, options: {cipherSuites: [ECDHE-RSA-AES256-GCM-SHA384, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}}
  refused: cipherSuites
- case: an image in a registry with a port
  spec: {version: 3.6.16, imageRepository: "registry.example.com:5000/mirror/etcd", imageTagSuffix: -fips}
- case: a repository with a tag
  spec: {version: 3.6.16, imageRepository: "registry.example.com/etcd:v3.6.16"}
  refused: write a repository without a tag
- case: a repository that leaves its parent
  spec: {version: 3.6.16, imageRepository: registry.example.com/allowed/../etcd}
  refused: write a repository without a tag
- case: a suffix that changes the version
  spec: {version: 3.6.1, imageTagSuffix: "6"}
  refused: It cannot begin with a digit
- case: a client may have a user's name
  spec: {version: 3.6.16, clients: [{name: prometheus_exporter}, {name: App.One@example.com}]}
- case: a large annotation
  spec: {version: 3.6.16, clientService: {annotations: {a: FORTY_KB}}}
- case: annotations that no spec has room for
  spec: {version: 3.6.16, clientService: {annotations: {a: FORTY_KB-FORTY_KB}}}
  refused: more than 64 KiB
- case: only suites for RSA with a self-signed key
  spec: {version: 3.6.16, tls: {client: {selfSigned: {}}}, options: {cipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}}
  refused: the server's key is ECDSA
- case: EdDSA in etcd 3.5
  spec: {version: v3.5.35, options: {jwt: {secretRef: {name: a}, signMethod: EdDSA}}}
  refused: EdDSA needs etcd 3.6
- case: a client with a name of Kubernetes
  spec: {version: 3.6.16, clients: [{name: "system:kube-scheduler"}]}
  refused: has only letters, digits
- case: a heartbeat of nothing
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 0}}
  refused: heartbeatIntervalMs
- case: a negative heartbeat
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: -100}}
  refused: heartbeatIntervalMs
- case: a heartbeat beyond a fifth of etcd's longest election timeout
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 10001, electionTimeoutMs: 50000}}
  refused: heartbeatIntervalMs
- case: a heartbeat that no rule can multiply
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 9223372036854775807}}
  refused: heartbeatIntervalMs
- case: a heartbeat is a number, not a duration
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 100ms}}
  refused: heartbeatIntervalMs
- case: a heartbeat is a whole number
  spec: {version: 3.6.16, options: {heartbeatIntervalMs: 0.5}}
  refused: heartbeatIntervalMs
- case: an election timeout beyond etcd's own limit
  spec: {version: 3.6.16, options: {electionTimeoutMs: 50001}}
  refused: electionTimeoutMs
- case: an election timeout of nothing
  spec: {version: 3.6.16, options: {electionTimeoutMs: 0}}
  refused: electionTimeoutMs
- case: an election timeout beyond 32 bits
  spec: {version: 3.6.16, options: {electionTimeoutMs: 4294968296}}
  refused: electionTimeoutMs
- case: a request that etcd's own entries do not fit into
  spec: {version: 3.6.16, options: {maxRequestBytes: 16383}}
  refused: maxRequestBytes
- case: a request larger than etcd advises
  spec: {version: 3.6.16, options: {maxRequestBytes: 33554432}}
- case: a request larger than gRPC can count
  spec: {version: 3.6.16, options: {maxRequestBytes: 2146959360}}
  refused: maxRequestBytes
- case: a request of nothing
  spec: {version: 3.6.16, options: {maxRequestBytes: 0}}
  refused: maxRequestBytes
- case: a request is counted in bytes, not as a quantity
  spec: {version: 3.6.16, options: {maxRequestBytes: 2Mi}}
  refused: maxRequestBytes
- case: a transaction of nothing
  spec: {version: 3.6.16, options: {maxTxnOps: 0}}
  refused: maxTxnOps
- case: large numbers, and files without end
  spec: {version: 3.6.16, options: {maxTxnOps: 100000, maxSnapshots: 101, maxWals: 0}}
- case: a negative number of write-ahead logs
  spec: {version: 3.6.16, options: {maxWals: -1}}
  refused: maxWals
- case: write-ahead logs that are text
  spec: {version: 3.6.16, options: {maxWals: "5"}}
  refused: maxWals
- case: a log level that etcd does not know
  spec: {version: 3.6.16, options: {logLevel: trace}}
  refused: logLevel
- case: the highest log level
  spec: {version: 3.6.16, options: {logLevel: fatal}}
- case: a log level is written small
  spec: {version: 3.6.16, options: {logLevel: INFO}}
  refused: logLevel
- case: a log level is text
  spec: {version: 3.6.16, options: {logLevel: 1}}
  refused: logLevel
- case: metrics are basic or extensive
  spec: {version: 3.6.16, options: {metrics: all}}
  refused: metrics
- case: metrics are not on or off
  spec: {version: 3.6.16, options: {metrics: true}}
  refused: metrics
- case: there is no free map of flags
  spec: {version: 3.6.16, options: {strictReconfigCheck: false, extraArgs: {force-new-cluster: "true"}}}
  stored: {options: {strictReconfigCheck: null, extraArgs: null}}

# Updates
- case: an update strategy is not filled in
  spec: {version: 3.6.16}
  stored: {updateStrategy: null}
- case: an update strategy is RollingUpdate unless it says otherwise
  spec: {version: 3.6.16, updateStrategy: {}}
  stored: {updateStrategy: {type: RollingUpdate}}
- case: an update strategy may be changed
  was: {version: 3.6.16, updateStrategy: {type: OnDelete}}
  spec: {version: 3.6.16, updateStrategy: {type: RollingUpdate}}
- case: an update strategy may be taken away
  was: {version: 3.6.16, updateStrategy: {type: OnDelete}}
  spec: {version: 3.6.16}
  stored: {updateStrategy: null}
- case: a snapshot before an upgrade has a place, as an EtcdSnapshot has
  spec: {version: 3.6.16, updateStrategy: {snapshotBefore: {destination: {pvc: {claimName: c}}}}}
  stored: {updateStrategy: {type: RollingUpdate, snapshotBefore: {destination: {pvc: {claimName: c}}}}}
- case: a snapshot before an upgrade has one place
  spec: {version: 3.6.16, updateStrategy: {snapshotBefore: {destination: {}}}}
  refused: exactly one of s3, azure, gcs and pvc
- case: a maintenance window has a schedule and a duration
  spec: {version: 3.6.16, updateStrategy: {maintenanceWindow: {schedule: "@daily", durationMinutes: 60}}}
- case: a maintenance window is not empty
  spec: {version: 3.6.16, updateStrategy: {maintenanceWindow: {schedule: "@daily", durationMinutes: 0}}}
  refused: maintenanceWindow.durationMinutes
- case: an update strategy is one of two
  spec: {version: 3.6.16, updateStrategy: {type: Recreate}}
  refused: updateStrategy.type
- case: an update strategy is an object
  spec: {version: 3.6.16, updateStrategy: OnDelete}
  refused: updateStrategy
- case: a Pod gets some time to be set up
  spec: {version: 3.6.16, updateStrategy: {pendingTimeoutSeconds: 0}}
  refused: updateStrategy.pendingTimeoutSeconds
- case: evacuation is off by default
  spec: {version: 3.6.16}
  stored: {evacuation: null}
- case: evacuation waits for fifteen minutes by default
  spec: {version: 3.6.16, evacuation: {}}
  stored: {evacuation: {afterSeconds: 900}}
- case: the wait for an evacuation is not negative
  spec: {version: 3.6.16, evacuation: {afterSeconds: -1}}
  refused: evacuation.afterSeconds

# Kubernetes' own types
- case: a reference without a name is stored with an empty one
  spec: {version: 3.6.16, imagePullSecrets: [{}]}
  stored: {imagePullSecrets: [{name: ""}]}
- case: resources with integers
  spec: {version: 3.6.16, resources: {requests: {cpu: 1, memory: 1073741824}, limits: {cpu: 1.5}}}
  refused: cpu
- case: resources with integers and text
  spec: {version: 3.6.16, resources: {requests: {cpu: 1, memory: 1Gi}, limits: {cpu: "1.5"}}}
- case: affinity and spreading
  spec:
    version: 3.6.16
    affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {a: b}}}}]}}
    topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchExpressions: [{key: a, operator: Exists}]}}]
- case: priority, tolerations and nodes
  spec: {version: 3.6.16, priorityClassName: system-node-critical, tolerations: [{operator: Exists}, {key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 30}], nodeSelector: {disk: nvme, "kubernetes.io/os": linux}}
- case: priority, tolerations and nodes may be changed and taken away
  was: {version: 3.6.16, priorityClassName: a, tolerations: [{operator: Exists}], nodeSelector: {a: b}}
  spec: {version: 3.6.16, priorityClassName: b.c}
  stored: {tolerations: null, nodeSelector: null}
- case: a priority class has a name
  spec: {version: 3.6.16, priorityClassName: ""}
  refused: priorityClassName
- case: a priority class is not named in capitals
  spec: {version: 3.6.16, priorityClassName: High}
  refused: priorityClassName
- case: a priority class is no number
  spec: {version: 3.6.16, priorityClassName: 1000}
  refused: priorityClassName
- case: tolerations are a list
  spec: {version: 3.6.16, tolerations: {operator: Exists}}
  refused: tolerations
- case: a toleration holds for whole seconds
  spec: {version: 3.6.16, tolerations: [{operator: Exists, tolerationSeconds: 30s}]}
  refused: tolerationSeconds
- case: a node is selected by text
  spec: {version: 3.6.16, nodeSelector: {ssd: true}}
  refused: nodeSelector
- case: nodes are selected by a map
  spec: {version: 3.6.16, nodeSelector: [disk]}
  refused: nodeSelector
- case: metadata for every object
  spec: {version: 3.6.16, additionalMetadata: {labels: {a: b}, annotations: {c: d}}}
- case: the name of a Secret is no URL
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: "?"}}}}
  refused: tls.client.serverSecretRef.name must be a valid name
- case: the name of a Secret is not empty
  spec: {version: 3.6.16, tls: {peer: {secretRef: {}}}}
  refused: tls.peer.secretRef.name must be a valid name
- case: the name of a Secret may have dots, digits and hyphens
  spec: {version: 3.6.16, tls: {peer: {secretRef: {name: 0--a.b-c}}}}
- case: an edit cannot add a bad name
  was: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}}
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}, operatorClientSecretRef: {name: "a\n"}}}}
  refused: tls.client.operatorClientSecretRef.name must be a valid name
- case: the operator's Secret may have no name, as with the Go operator
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}, operatorClientSecretRef: {}}}}
- case: root's Secret has a name
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {}}}
  refused: auth.rootCredentialsSecretRef.name must be a valid name
- case: root's Secret needs no name while auth is off
  spec: {version: 3.6.16, auth: {enabled: false, rootCredentialsSecretRef: {}}}
- case: credentials with a name that no Secret can have
  spec: {version: 3.6.16, bootstrap: {restore: {source: {s3: {endpoint: e, bucket: b, key: k, credentialsSecretRef: {name: "a b"}}}}}}
  refused: bootstrap.restore.source.s3.credentialsSecretRef.name must be a valid name
- case: a name that no claim can have
  spec: {version: 3.6.16, bootstrap: {restore: {source: {pvc: {claimName: a/b, subPath: a.db}}}}}
  refused: bootstrap.restore.source.pvc.claimName must be a valid name

# The client Service
- case: a load balancer with names and addresses
  spec: {version: 3.6.16, tls: {client: {selfSigned: {}}}, clientService: {type: LoadBalancer, trafficDistribution: PreferClose, ipFamilies: [IPv6], dnsNames: [etcd.example.com, "*.Example.com"], ipAddresses: [192.0.2.10, "2001:db8::1"]}}
- case: names for a certificate that the operator does not issue
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, clientService: {dnsNames: [etcd.example.com]}}
  refused: clientService.dnsNames and ipAddresses need
- case: an address with a port
  spec: {version: 3.6.16, tls: {client: {selfSigned: {}}}, clientService: {ipAddresses: ["192.0.2.10:2379"]}}
  refused: ipAddresses

# Clients
- case: clients can be added to an existing cluster
  was: {version: 3.6.16}
  spec: {version: 3.6.16, clients: [{name: orders}, {name: kube-apiserver}]}
- case: a client named root
  spec: {version: 3.6.16, clients: [{name: root}]}
  refused: a client cannot be named root
- case: clients of an Issuer
  spec: {version: 3.6.16, tls: {client: {certManager: {serverIssuerRef: {name: a}, operatorClientIssuerRef: {name: a}}}}, clients: [{name: a}], clientService: {dnsNames: [a]}}
- case: clients of a ClusterIssuer
  spec: {version: 3.6.16, tls: {client: {certManager: {serverIssuerRef: {name: a, kind: ClusterIssuer}, operatorClientIssuerRef: {name: a, kind: ClusterIssuer}}}}, clients: [{name: a}]}
  refused: clients needs an issuer of this namespace
- case: names from a ClusterIssuer
  spec: {version: 3.6.16, tls: {client: {certManager: {serverIssuerRef: {name: a, kind: ClusterIssuer}, operatorClientIssuerRef: {name: a, kind: ClusterIssuer}}}}, clientService: {dnsNames: [a]}}
  refused: clientService cannot ask a ClusterIssuer
- case: source ranges without a load balancer
  spec: {version: 3.6.16, clientService: {type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}}
  refused: clientService.loadBalancerClass and loadBalancerSourceRanges need
- case: an address as a source range
  spec: {version: 3.6.16, clientService: {type: LoadBalancer, loadBalancerSourceRanges: [203.0.113.7]}}
  refused: each range needs a prefix length
- case: a CN for a client of the gateway
  spec: {version: 3.6.16, clients: [{name: a, httpGateway: true, commonName: true}]}
  refused: httpGateway excludes commonName
- case: two IP families without a policy
  spec: {version: 3.6.16, clientService: {ipFamilies: [IPv4, IPv6]}}
  refused: two clientService.ipFamilies need
- case: users before auth is turned on
  spec: {version: 3.6.16, auth: {enabled: false, users: [{name: a}]}, clients: [{name: a}]}
- case: auth instead of mTLS in one edit
  was: {version: 3.6.16, tls: {client: {selfSigned: {}}}}
  spec: {version: 3.6.16, tls: {client: {serverSecretRef: {name: a}}}, auth: {enabled: true, rootCredentialsSecretRef: {name: b}}}
  refused: one edit cannot turn auth on and mTLS off
- case: JWT in a cluster that has simple tokens
  was: {version: 3.6.16}
  spec: {version: 3.6.16, options: {jwt: {secretRef: {name: a}, signMethod: RS256}}}
  refused: options.jwt cannot be added
- case: another key for JWT
  was: {version: 3.6.16, options: {jwt: {secretRef: {name: a}, signMethod: RS256}}}
  spec: {version: 3.6.16, options: {jwt: {secretRef: {name: b}, signMethod: ES256}}}
  refused: given another key
- case: another lifetime for JWT
  was: {version: 3.6.16, options: {jwt: {secretRef: {name: a}, signMethod: RS256}}}
  spec: {version: 3.6.16, options: {jwt: {secretRef: {name: a}, signMethod: RS256, ttlSeconds: 60}}}
- case: a client of the HTTP gateway without a password
  spec:
    version: 3.6.16
    auth: {enabled: true, allowPlaintext: true, rootCredentialsSecretRef: {name: b}, users: [{name: a}]}
    clients: [{name: a, httpGateway: true}]
  refused: a client with httpGateway logs in by password
