apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://HOME/containerd.sock
# Control groups are the machine's: only containers get some.
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
protectKernelDefaults: true
failCgroupV1: false
# Changed Secrets reach pods at the next sync.
syncFrequency: 10s
failSwapOn: false
localStorageCapacityIsolation: false
# The default thresholds are percentages of the machine's disk, which other programs may have filled.
evictionHard: { nodefs.available: "0%", imagefs.available: "0%" }
imageGCHighThresholdPercent: 100
# Without groups for pods, kubelet 1.34 fails in it.
featureGates: { InPlacePodVerticalScaling: false }
address: 10.55.0.1
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDomain: cluster.local
clusterDNS: [10.55.0.1]
resolvConf: HOME/resolv.conf
