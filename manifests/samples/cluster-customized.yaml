# A cluster with its own labels, a load balancer, an egress proxy and a sidecar, for a namespace with a ResourceQuota.
# See docs/cluster/platforms.md.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  hibernate: false # true stops all Pods and keeps the data
  resources: # with both limits set, poolers, sidecars and Jobs get limits too
    requests: {cpu: 500m, memory: 2Gi}
    limits: {cpu: "4", memory: 2Gi}
  jobResources:
    limits: {cpu: "1"}
  metadata:
    - labels: {team: payments}
    - kinds: [PersistentVolumeClaim]
      annotations: {example.com/cost-centre: "4711"}
  services:
    - name: rw
      type: LoadBalancer
      loadBalancerSourceRanges: [203.0.113.0/24]
  env:
    - {name: HTTPS_PROXY, value: "http://proxy.example.com:3128"}
    - {name: NO_PROXY, value: ".svc,169.254.169.254"}
  volumes:
    - name: agent-config
      configMap: {name: agent-config}
  sidecars:
    - name: agent
      image: registry.example.com/agent:1.4
      volumeMounts:
        - {name: agent-config, mountPath: /etc/agent}
