// Publishes messages with Watermill's default durable configurations, and nacks the first delivery of each.
//
// Usage: watermill URI queue|pubsub COUNT SUBSCRIBER...
//
// Prints one JSON object for each delivery, and exits once every message is handled and standard input is closed.
// With "queue", the subscribers share the messages. With "pubsub", each has its own queue and handles all of them.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	topic = "orders"
	// A dropped message, or a Close that hangs, would otherwise leave the program waiting forever.
	timeout = 40 * time.Second
)

type delivery struct {
	Queue   string `json:"queue"`
	UUID    string `json:"uuid"`
	Number  string `json:"number"`
	Payload string `json:"payload"`
	Acked   bool   `json:"acked"`
}

// handler is shared by all subscribers, because a nacked message can return to any subscriber of its queue.
type handler struct {
	mutex     sync.Mutex
	nacked    map[[2]string]bool
	remaining int
	done      chan struct{}
}

func main() {
	if len(os.Args) < 5 || (os.Args[2] != "queue" && os.Args[2] != "pubsub") {
		log.Fatal("usage: watermill URI queue|pubsub COUNT SUBSCRIBER...")
	}
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	time.AfterFunc(timeout, func() { log.Fatalf("still running after %s", timeout) })
	if err := run(os.Args[1], os.Args[2] == "pubsub", count, os.Args[4:]); err != nil {
		log.Fatal(err)
	}
}

func run(uri string, pubsub bool, count int, subscribers []string) (err error) {
	logger := watermill.NewStdLogger(false, false)
	config := func(subscriber string) amqp.Config {
		if pubsub {
			return amqp.NewDurablePubSubConfig(uri, amqp.GenerateQueueNameTopicNameWithSuffix(subscriber))
		}
		return amqp.NewDurableQueueConfig(uri)
	}
	shared := &handler{nacked: map[[2]string]bool{}, remaining: count, done: make(chan struct{})}
	if pubsub {
		shared.remaining *= len(subscribers)
	}

	for _, name := range subscribers {
		subscriber, failure := amqp.NewSubscriber(config(name), logger)
		if failure != nil {
			return failure
		}
		defer func() { err = errors.Join(err, subscriber.Close()) }()
		messages, failure := subscriber.Subscribe(context.Background(), topic)
		if failure != nil {
			return failure
		}
		go shared.handle(config(name).Queue.GenerateName(topic), messages)
	}
	if err := publish(config(""), count, logger); err != nil {
		return err
	}
	<-shared.done
	// Watermill sends an ack in the background, and nacks the message instead if the subscriber closes first.
	// The caller therefore closes standard input once the broker has all the acks.
	_, _ = os.Stdin.Read(make([]byte, 1))
	return nil
}

func publish(config amqp.Config, count int, logger watermill.LoggerAdapter) error {
	publisher, err := amqp.NewPublisher(config, logger)
	if err != nil {
		return err
	}
	for number := range count {
		order := message.NewMessage(fmt.Sprintf("uuid-%d", number), fmt.Appendf(nil, "order %d", number))
		order.Metadata.Set("number", strconv.Itoa(number))
		if err := publisher.Publish(topic, order); err != nil {
			return errors.Join(err, publisher.Close())
		}
	}
	return publisher.Close()
}

func (h *handler) handle(queue string, messages <-chan *message.Message) {
	for order := range messages {
		h.mutex.Lock()
		key := [2]string{queue, order.UUID}
		ack := h.nacked[key]
		h.nacked[key] = true
		record := delivery{queue, order.UUID, order.Metadata.Get("number"), string(order.Payload), ack}
		if err := json.NewEncoder(os.Stdout).Encode(record); err != nil {
			log.Fatal(err)
		}
		if ack {
			order.Ack()
			if h.remaining--; h.remaining == 0 {
				close(h.done)
			}
		} else {
			order.Nack()
		}
		h.mutex.Unlock()
	}
}
