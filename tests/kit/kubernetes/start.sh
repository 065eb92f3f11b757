#!/usr/bin/env bash
# Starts Kubernetes in this folder. To be the first process of new network, process and mount namespaces, with whose end
# all of it ends.
set -euo pipefail
node=10.55.0.1

mount --make-rprivate /
for folder in /run /var/log /var/lib/cni /var/lib/kubelet; do
    mkdir -p $folder
    mount -t tmpfs own $folder
done
# The kubelet wants these values, and by default it writes them, for the whole machine. Here it reads them from files
# that cover the real ones in this mount namespace. The rest of these folders is read-only, and protectKernelDefaults in
# kubelet.yaml makes the kubelet fail instead of writing.
for folder in /proc/sys/{fs,kernel,vm}; do
    mount --bind "$folder" "$folder"
    mount -o remount,bind,ro "$folder"
done
for wanted in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${wanted#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${wanted%=*}"
done
ip link set lo up
ip link add node type veth peer name outside
ip link set outside up
ip address add $node/24 dev node
ip link set node up
# Leads nowhere: programs here only want to see one.
ip route add default via 10.55.0.2
echo 1 >/proc/sys/net/ipv4/ip_forward

run() { "$@" >"$1.log" 2>&1 & }
run containerd --config containerd.toml
run etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls http://$node:2379 \
    --advertise-client-urls http://$node:2379 --listen-peer-urls http://127.0.0.1:2380
run kube-apiserver --etcd-servers http://$node:2379 --bind-address $node --advertise-address $node \
    --tls-cert-file api.pem --tls-private-key-file api.key --cert-dir certificates \
    --token-auth-file tokens.csv --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file accounts.pem --service-account-signing-key-file accounts.key \
    --service-cluster-ip-range 10.96.0.0/16 --authorization-mode RBAC --kubelet-preferred-address-types InternalIP
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 0.5; done
run kube-controller-manager --kubeconfig config --leader-elect=false --root-ca-file kubernetes-ca.pem \
    --service-account-private-key-file accounts.key
run kube-scheduler --kubeconfig config --leader-elect=false
# Zeros: the limits of the machine stay as they are.
run kube-proxy --kubeconfig config --hostname-override here --cluster-cidr 10.244.0.0/16 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0s --conntrack-tcp-timeout-close-wait 0s
run kubelet --config kubelet.yaml --kubeconfig config --hostname-override here --node-ip $node --root-dir "$PWD/kubelet"
run coredns -conf Corefile
wait
