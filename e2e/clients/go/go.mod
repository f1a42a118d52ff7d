module understudy.dev/clients

go 1.19

require github.com/rabbitmq/amqp091-go v1.10.0

require github.com/Azure/go-amqp v1.5.0
