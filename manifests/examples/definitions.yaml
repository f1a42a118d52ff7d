# A cluster with a virtual host, an exchange, queues and a policy, in RabbitMQ's definitions format. The operator
# imports them when a primary first serves and whenever the ConfigMap changes. Other objects are left unchanged.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-definitions
data:
  definitions.json: |
    {
      "vhosts": [{"name": "shop"}],
      "exchanges": [
        {"vhost": "shop", "name": "orders", "type": "topic", "durable": true, "auto_delete": false, "internal": false, "arguments": {}}
      ],
      "queues": [
        {"vhost": "shop", "name": "invoices", "durable": true, "auto_delete": false,
         "arguments": {"x-queue-type": "quorum", "x-delivery-limit": 5, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"}},
        {"vhost": "shop", "name": "failed", "durable": true, "auto_delete": false, "arguments": {}}
      ],
      "bindings": [
        {"vhost": "shop", "source": "orders", "destination": "invoices", "destination_type": "queue", "routing_key": "order.paid", "arguments": {}}
      ],
      "policies": [
        {"vhost": "shop", "name": "bound", "pattern": "", "apply-to": "queues", "priority": 0, "definition": {"max-length": 1000000}}
      ]
    }
---
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: shop
spec:
  definitions:
    configMapName: shop-definitions
    key: definitions.json
