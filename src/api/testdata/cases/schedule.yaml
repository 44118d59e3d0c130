# As in cluster.yaml, for EtcdSnapshotSchedule.
- case: each night
  spec: {clusterRef: {name: db}, schedule: "0 3 * * *", destination: {pvc: {claimName: c}}}
  stored: {timeZone: null, suspend: null, retention: null}
- case: by name, in a time zone, kept for a while
  spec: {clusterRef: {name: db}, schedule: "@daily", timeZone: Europe/Berlin, retention: {keepLast: 1, keepDays: 1}, destination: {pvc: {claimName: c}}}
- case: names, lists, ranges and steps
  spec: {clusterRef: {name: db}, schedule: "*/15 8-18 1,15 JAN-JUN MON,WED", destination: {pvc: {claimName: c}}}
- case: an interval
  spec: {clusterRef: {name: db}, schedule: "@every 1h30m", destination: {pvc: {claimName: c}}}
- case: a time zone in the schedule, and stray spaces
  spec: {clusterRef: {name: db}, schedule: " CRON_TZ=Asia/Tokyo  0 3 ? * *\n", destination: {pvc: {claimName: c}}}
- case: six fields are one too many
  spec: {clusterRef: {name: db}, schedule: "0 0 3 * * *", destination: {pvc: {claimName: c}}}
  refused: spec.schedule
- case: four fields are one too few
  spec: {clusterRef: {name: db}, schedule: "0 3 * *", destination: {pvc: {claimName: c}}}
  refused: spec.schedule
- case: without a cluster's name
  spec: {clusterRef: {}, schedule: "@daily", destination: {pvc: {claimName: c}}}
  refused: clusterRef.name must name
- case: into nowhere
  spec: {clusterRef: {name: db}, schedule: "@daily", destination: {}}
  refused: exactly one of s3, azure, gcs and pvc
- case: keeping none
  spec: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}, retention: {keepLast: 0}}
  refused: keepLast
- case: with a sample restore of each snapshot
  spec: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}, verify: {}}
- case: with sample restores at no interval
  spec: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}, verify: {intervalHours: 0}}
  refused: intervalHours
- case: a name of 63 characters
  name: a23456789-123456789-123456789-123456789-123456789-123456789-123
  spec: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}}
- case: a name of 64 characters
  name: a23456789-123456789-123456789-123456789-123456789-123456789-1234
  spec: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}}
  refused: at most 63 characters
- case: another cluster
  was: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}}
  spec: {clusterRef: {name: other}, schedule: "@daily", destination: {pvc: {claimName: c}}}
  refused: clusterRef cannot be changed
- case: all else can be changed
  was: {clusterRef: {name: db}, schedule: "@daily", destination: {pvc: {claimName: c}}}
  spec: {clusterRef: {name: db}, schedule: "@hourly", suspend: true, destination: {pvc: {claimName: d}}, retention: {keepDays: 2}}
- case: credentials with a name that no Secret can have
  spec: {clusterRef: {name: db}, schedule: "0 3 * * *", destination: {s3: {endpoint: e, bucket: b, key: k, credentialsSecretRef: {name: "a b"}}}}
  refused: destination.s3.credentialsSecretRef.name must be a valid name
- case: a name that no claim can have
  spec: {clusterRef: {name: db}, schedule: "0 3 * * *", destination: {pvc: {claimName: a/b, subPath: a.db}}}
  refused: destination.pvc.claimName must be a valid name
- case: a name that no cluster can have
  spec: {clusterRef: {name: "?"}, schedule: "0 3 * * *", destination: {pvc: {claimName: c, subPath: a.db}}}
  refused: clusterRef.name must be a valid name
- case: only a destination and a retention
  spec: {clusterRef: {name: db}, destination: {gcs: {bucket: b}}, retention: {keepDays: 7}}
  stored: {schedule: null}
- case: continuous, compressed and encrypted, into Azure
  spec: {clusterRef: {name: db}, continuous: {}, destination: {azure: {account: a, container: c}, compression: Zstd, encryption: {recipients: ["age1abc\n"]}}}
- case: continuous into a volume
  spec: {clusterRef: {name: db}, continuous: {}, destination: {pvc: {claimName: c}}}
  refused: continuous needs an object store
- case: encrypted for no key
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c}, encryption: {secretRef: {name: k}}}}
  refused: needs recipients
- case: a private key as a recipient
  spec: {clusterRef: {name: db}, destination: {pvc: {claimName: c}, encryption: {recipients: [AGE-SECRET-KEY-1ABC]}}}
  refused: recipients
- case: sample restores without the private key
  spec: {clusterRef: {name: db}, verify: {}, destination: {pvc: {claimName: c}, encryption: {recipients: [age1abc]}}}
  refused: verify needs the private key
