# A load balancer for clients outside Kubernetes. It routes to the primary, and to the new primary a few seconds after a
# failover. See docs/cluster/connect.md, "From outside Kubernetes".
apiVersion: v1
kind: Service
metadata:
  name: orders-public
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: [203.0.113.0/24] # allowed client addresses
  selector:
    matriarch.dev/cluster: orders
    matriarch.dev/role: primary
  ports:
    - port: 5432
