// The workloads of ../program.py with go-amqp: one connection, and one session for each link.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/Azure/go-amqp"
)

var (
	ctx               = context.Background()
	connection        *amqp.Conn
	stopping, closing atomic.Bool
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func session() *amqp.Session {
	return must(connection.NewSession(ctx, nil))
}

func body(number int) []byte {
	size := 100
	if number%100 == 99 {
		size = 200_000
	}
	return []byte(fmt.Sprintf("%-*d", size, number))
}

func report(stage string, message *amqp.Message) {
	number := must(strconv.Atoi(string(bytes.TrimSpace(message.GetData()))))
	if !bytes.Equal(message.GetData(), body(number)) {
		log.Fatalf("the body of message %d is damaged", number)
	}
	fmt.Println(stage, number, !message.Header.FirstAcquirer)
}

func publish() {
	sender := must(session().NewSender(ctx, "go-amqp.stream", nil))
	for number := 0; !stopping.Load(); number++ {
		check(sender.Send(ctx, &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Data: [][]byte{body(number)}}, nil))
		fmt.Println("stream confirmed", number, false)
		time.Sleep(time.Millisecond)
	}
	fmt.Println("stream stopped", 0, false)
}

func consume(queue, stage string, mode amqp.ReceiverSettleMode, handle func(*amqp.Message)) {
	receiver := must(session().NewReceiver(ctx, queue, &amqp.ReceiverOptions{Credit: 50, SettlementMode: &mode}))
	for {
		message, err := receiver.Receive(ctx, nil)
		if closing.Load() {
			return
		}
		check(err)
		handle(message)
		check(receiver.AcceptMessage(ctx, message))
		report(stage, message)
	}
}

func serve() {
	sender := must(session().NewSender(ctx, "", nil))
	consume("go-amqp.rpc", "rpc served", amqp.ReceiverSettleModeSecond, func(request *amqp.Message) {
		properties := &amqp.MessageProperties{To: request.Properties.ReplyTo}
		check(sender.Send(ctx, &amqp.Message{Properties: properties, Data: request.Data}, nil))
	})
}

func call() {
	sender := must(session().NewSender(ctx, "go-amqp.rpc", nil))
	options := &amqp.ReceiverOptions{DynamicAddress: true, RequestedSenderSettleMode: amqp.SenderSettleModeSettled.Ptr()}
	replies := must(session().NewReceiver(ctx, "", options))
	address := replies.Address()
	for number := 0; !stopping.Load(); number++ {
		fmt.Println("rpc called", number, false)
		properties := &amqp.MessageProperties{ReplyTo: &address}
		check(sender.Send(ctx, &amqp.Message{Properties: properties, Data: [][]byte{body(number)}}, nil))
		report("rpc answered", must(replies.Receive(ctx, nil)))
		time.Sleep(5 * time.Millisecond)
	}
	fmt.Println("rpc stopped", 0, false)
}

func main() {
	connection = must(amqp.Dial(ctx, "amqp://guest:guest@127.0.0.1:"+os.Args[1], nil))
	go publish()
	go consume("go-amqp.stream", "stream received", amqp.ReceiverSettleModeFirst, func(*amqp.Message) {})
	go serve()
	go call()
	must(os.Stdin.Read(make([]byte, 1)))
	stopping.Store(true)
	must(io.ReadAll(os.Stdin))
	closing.Store(true)
	check(connection.Close())
}
