apiVersion: v2
name: understudy-operator
description: The operator of Understudy, a hot-standby AMQP message broker
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.30.0-0"
keywords: [amqp, message-broker, operator, high-availability]
