apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 10.99.0.@N@
port: 17250
healthzBindAddress: 10.99.0.@N@
healthzPort: 17248
tlsCertFile: @PKI@/kubelet-server@N@.crt
tlsPrivateKeyFile: @PKI@/kubelet-server@N@.key
authentication:
  anonymous: {enabled: false}
  webhook: {enabled: true}
  x509: {clientCAFile: @PKI@/ca.crt}
authorization: {mode: Webhook}
containerRuntimeEndpoint: unix:///run/testbed/node@N@/containerd.sock
cgroupDriver: cgroupfs
cgroupRoot: /@CGROUP@/node@N@
failCgroupV1: false # not in the oldest
failSwapOn: false
clusterDomain: @DOMAIN@
clusterDNS: ["10.99.0.1"]
resolvConf: ""
podLogsDir: @NODE@/pod-logs # not in the oldest
volumePluginDir: @NODE@/volume-plugins
oomScoreAdj: 0
maxPods: 110
# There is no registry to fetch a collected image from again.
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%, nodefs.inodesFree: 1%}
enforceNodeAllocatable: [pods]
nodeStatusUpdateFrequency: 5s
# A container that ends again and again is what some tests wait for; by default the pause grows to five minutes.
featureGates: {KubeletCrashLoopBackOffMax: true} # not in the oldest
crashLoopBackOff: {maxContainerRestartPeriod: 10s} # not in the oldest
serializeImagePulls: false
