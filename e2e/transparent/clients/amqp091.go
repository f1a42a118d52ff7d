// The workloads of ../program.py with amqp091-go: one connection, and one channel for each role.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	prefetch    = 50
	batch       = 10
	circulating = 5
	pause       = 5 * time.Millisecond
)

var stopping, closing atomic.Bool

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func report(workload, stage string, number int, redelivered bool) {
	fmt.Println(workload, stage, number, redelivered)
}

func body(number int) []byte {
	size := 100
	if number%100 == 99 {
		size = 200_000
	}
	content := bytes.Repeat([]byte(" "), size)
	copy(content, strconv.Itoa(number))
	return content
}

func persistent(number int) amqp.Publishing {
	return amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body(number)}
}

func numberOf(delivery amqp.Delivery) int {
	number := must(strconv.Atoi(string(bytes.TrimSpace(delivery.Body))))
	if !bytes.Equal(delivery.Body, body(number)) {
		log.Fatalf("the body of message %d is damaged", number)
	}
	return number
}

func declare(channel *amqp.Channel, name string) string {
	return must(channel.QueueDeclare("amqp091-go."+name, true, false, false, false, nil)).Name
}

func send(channel *amqp.Channel, queue string, message amqp.Publishing) {
	check(channel.Publish("", queue, false, false, message))
}

// consume calls started once the consumer exists, and then handle for each delivery until the program closes.
func consume(channel *amqp.Channel, queue string, autoAck bool, started func(), handle func(amqp.Delivery, int)) {
	check(channel.Qos(prefetch, 0, false))
	deliveries := must(channel.Consume(queue, "", autoAck, false, false, false, nil))
	started()
	for delivery := range deliveries {
		handle(delivery, numberOf(delivery))
	}
	if !closing.Load() {
		log.Fatalf("the broker ended the consumer of %s", queue)
	}
}

func publish(channel *amqp.Channel) {
	queue := declare(channel, "stream")
	check(channel.Confirm(false))
	for first := 0; !stopping.Load(); first += batch {
		var confirms [batch]*amqp.DeferredConfirmation
		for offset := range confirms {
			confirms[offset] = must(channel.PublishWithDeferredConfirm("", queue, false, false, persistent(first+offset)))
		}
		for offset, confirm := range confirms {
			if !confirm.Wait() {
				log.Fatalf("message %d was not confirmed", first+offset)
			}
			report("stream", "confirmed", first+offset, false)
		}
		time.Sleep(pause)
	}
	report("stream", "stopped", 0, false)
}

func receive(channel *amqp.Channel, workload string) {
	consume(channel, declare(channel, workload), false, func() {}, func(delivery amqp.Delivery, number int) {
		check(delivery.Ack(false))
		report(workload, "received", number, delivery.Redelivered)
	})
}

func serve(channel *amqp.Channel, workload string) {
	consume(channel, declare(channel, workload), false, func() {}, func(request amqp.Delivery, number int) {
		send(channel, request.ReplyTo, amqp.Publishing{CorrelationId: request.CorrelationId, Body: request.Body})
		check(request.Ack(false))
		report(workload, "served", number, request.Redelivered)
	})
}

func call(channel *amqp.Channel, workload string) {
	requests, replyTo, direct := declare(channel, workload), "amq.rabbitmq.reply-to", workload == "direct-rpc"
	if !direct {
		replyTo = must(channel.QueueDeclare("", false, false, true, false, nil)).Name
	}
	next := 0
	request := func() {
		report(workload, "called", next, false)
		send(channel, requests, amqp.Publishing{ReplyTo: replyTo, CorrelationId: strconv.Itoa(next), Body: body(next)})
		next++
	}
	consume(channel, replyTo, direct, request, func(reply amqp.Delivery, answer int) {
		if reply.CorrelationId != strconv.Itoa(answer) {
			log.Fatalf("reply %d has the correlation id %q", answer, reply.CorrelationId)
		}
		if !direct {
			check(reply.Ack(false))
		}
		report(workload, "answered", answer, reply.Redelivered)
		time.Sleep(pause)
		if stopping.Load() {
			report(workload, "stopped", 0, false)
		} else {
			request()
		}
	})
}

func transact(channel *amqp.Channel) {
	ring, output := declare(channel, "tx-ring"), declare(channel, "tx")
	check(channel.Tx())
	for number := 0; number < circulating; number++ {
		send(channel, ring, persistent(number))
	}
	check(channel.TxCommit())
	retired := 0
	consume(channel, ring, false, func() {}, func(delivery amqp.Delivery, number int) {
		report("tx", "taken", number, delivery.Redelivered)
		if number%4 == 3 {
			check(delivery.Ack(false))
			send(channel, output, persistent(-number))
			check(channel.TxRollback())
			report("tx", "rolled-back", number, false)
		}
		check(delivery.Ack(false))
		send(channel, output, persistent(number))
		// Pausing here makes faults hit open transactions.
		time.Sleep(pause)
		if stopping.Load() {
			retired++
		} else {
			send(channel, ring, persistent(number+circulating))
		}
		check(channel.TxCommit())
		report("tx", "committed", number, false)
		if retired == circulating {
			report("tx", "stopped", 0, false)
		}
	})
}

// failOnClose exits if the broker closes the connection or channel.
// During this program's own close, the result of Close counts: the library may report the EOF that follows close-ok.
func failOnClose(errors chan *amqp.Error) {
	for err := range errors {
		if !closing.Load() {
			log.Fatal(err)
		}
	}
}

func main() {
	connection := must(amqp.Dial("amqp://guest:guest@127.0.0.1:" + os.Args[1]))
	go failOnClose(connection.NotifyClose(make(chan *amqp.Error, 1)))
	open := func() *amqp.Channel {
		channel := must(connection.Channel())
		go failOnClose(channel.NotifyClose(make(chan *amqp.Error, 1)))
		return channel
	}
	go publish(open())
	go transact(open())
	for _, workload := range []string{"stream", "tx"} {
		go receive(open(), workload)
	}
	for _, workload := range []string{"rpc", "direct-rpc"} {
		go serve(open(), workload)
		go call(open(), workload)
	}
	input := bufio.NewReader(os.Stdin)
	must(input.ReadString('\n'))
	stopping.Store(true)
	must(io.ReadAll(input))
	closing.Store(true)
	check(connection.Close())
}
