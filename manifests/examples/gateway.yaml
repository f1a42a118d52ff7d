# Three brokers and two gateways. Clients that connect to the Service orders-gateway keep their connections during a
# failover or a rolling update of the brokers. The address and the login are in the Secret orders-user:
#
#   kubectl get secret orders-user -o 'jsonpath={.data.gateway-uri}' | base64 -d
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: orders
spec:
  gateway: {}
