# A cluster that accepts only TLS connections, with a certificate that the operator issues and renews. Clients must
# trust the CA in the Secret orders-client-tls:
#
#   kubectl get secret orders-client-tls -o 'jsonpath={.data.ca\.crt}' | base64 -d > ca.crt
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: orders
spec:
  clients:
    plaintext: Refuse
    tls:
      # DNS names to add to the certificate besides those of the Services, such as a load balancer's.
      dnsNames: [amqp.example.com]
      minVersion: "1.3"
