// Command nats-load runs one load against a JetStream cluster for `understudy-bench compare` and prints the result as
// JSON. It mirrors the AMQP load generator: a window of acknowledged publishes per connection, and one consumer that
// acknowledges each message. It starts no servers.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// Covers the election of a new cluster's first leader, and of a new stream leader.
	leaderTimeout = 30 * time.Second
	// A server that syncs each message needs a long time for a full window.
	drainTimeout = 60 * time.Second
	// During a failover, a publish without a reply is repeated after this time.
	retryTimeout = 100 * time.Millisecond
	// The number of acknowledged publishes before the leader is killed.
	beforeKill = 100
	stampBytes = 8
	// The smallest message that the AMQP load generator sends.
	minSize = 32
	// The server syncs each message but acknowledges in batches. With a larger window, a whole load can pass between two
	// batches.
	maxWindow = 500
)

type server struct {
	Name string `json:"name"`
	URL  string `json:"url"`
	PID  int    `json:"pid"`
}

type plan struct {
	Servers    []server `json:"servers"`
	Stream     string   `json:"stream"`
	Size       int      `json:"size"`
	Window     int      `json:"window"`
	Publishers int      `json:"publishers"`
	Prefetch   int      `json:"prefetch"`
	// Duration includes WarmUp.
	Duration time.Duration `json:"duration_ns"`
	WarmUp   time.Duration `json:"warm_up_ns"`
	// Kill selects the failover measurement instead of the load.
	Kill bool `json:"kill"`
}

type result struct {
	ConfirmedRate float64  `json:"confirmed_rate"`
	DeliveredRate float64  `json:"delivered_rate"`
	MedianMs      float64  `json:"median_ms"`
	P99Ms         float64  `json:"p99_ms"`
	Confirmed     int      `json:"confirmed"`
	Undelivered   int      `json:"undelivered"`
	Duplicated    int      `json:"duplicated"`
	GapMs         *float64 `json:"gap_ms"`
}

func main() {
	text := flag.String("plan", "", "the servers and the load, as JSON")
	flag.Parse()
	// The client shares the machine with the servers, so it trades memory for less time in the collector.
	debug.SetGCPercent(800)
	if err := run(*text); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(text string) error {
	var p plan
	if err := json.Unmarshal([]byte(text), &p); err != nil {
		return fmt.Errorf("invalid -plan: %w", err)
	}
	if len(p.Servers) < 2 || p.Size < minSize || p.Window < 1 || p.Publishers < 1 || p.Duration <= p.WarmUp {
		return errors.New("invalid -plan: it needs two servers, a size of 32, a window, a publisher and a duration")
	}
	p.Window = min(p.Window, maxWindow)
	leader, err := createStream(p)
	if err != nil {
		return fmt.Errorf("cannot create the stream: %w", err)
	}
	measure, via := load, leader
	if p.Kill {
		measure, via = failOver, (leader+1)%len(p.Servers)
	}
	js, err := connect(p.Servers[via])
	if err != nil {
		return err
	}
	measured, err := measure(p, js, p.Servers[leader])
	if err != nil {
		return err
	}
	// After a kill the request may find no leader. An idle stream does not affect later loads.
	if !p.Kill {
		if err := js.DeleteStream(context.Background(), p.Stream); err != nil {
			return fmt.Errorf("cannot delete the stream: %w", err)
		}
	}
	return json.NewEncoder(os.Stdout).Encode(measured)
}

func connect(to server) (jetstream.JetStream, error) {
	connection, err := nats.Connect(to.URL, nats.NoReconnect())
	if err != nil {
		return nil, fmt.Errorf("cannot connect to %s: %w", to.URL, err)
	}
	return jetstream.New(connection)
}

// createStream returns the index of the stream's leader. A work queue deletes acknowledged messages, like an AMQP queue.
func createStream(p plan) (int, error) {
	config := jetstream.StreamConfig{
		Name:      p.Stream,
		Retention: jetstream.WorkQueuePolicy,
		Storage:   jetstream.FileStorage,
		Replicas:  len(p.Servers),
	}
	leader := -1
	// A new cluster refuses requests until it has elected a leader.
	err := untilReady(func(ctx context.Context) error {
		js, err := connect(p.Servers[0])
		if err != nil {
			return err
		}
		defer js.Conn().Close()
		stream, err := js.CreateStream(ctx, config)
		if err != nil {
			return err
		}
		if cluster := stream.CachedInfo().Cluster; cluster != nil {
			leader = slices.IndexFunc(p.Servers, func(s server) bool { return s.Name == cluster.Leader })
		}
		if leader < 0 {
			return errors.New("it has no leader")
		}
		return nil
	})
	return leader, err
}

func untilReady(attempt func(context.Context) error) error {
	for deadline := time.Now().Add(leaderTimeout); ; time.Sleep(retryTimeout) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		err := attempt(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// span is the measured part of a load.
type span struct{ from, until time.Time }

func (s span) contains(t time.Time) bool { return !t.Before(s.from) && t.Before(s.until) }

func load(p plan, js jetstream.JetStream, leader server) (result, error) {
	consumer, err := js.CreateConsumer(context.Background(), p.Stream, jetstream.ConsumerConfig{
		Durable:       "consumer",
		AckPolicy:     jetstream.AckExplicitPolicy,
		MaxAckPending: p.Prefetch,
	})
	if err != nil {
		return result{}, fmt.Errorf("cannot create the consumer: %w", err)
	}
	publishers := make([]publisher, p.Publishers)
	for i := range publishers {
		publishers[i].number = uint32(i)
		if publishers[i].connection, err = nats.Connect(leader.URL, nats.NoReconnect()); err != nil {
			return result{}, fmt.Errorf("cannot connect to %s: %w", leader.URL, err)
		}
	}
	start := time.Now()
	measured := span{start.Add(p.WarmUp), start.Add(p.Duration)}
	received := deliveries{seen: make([][]bool, p.Publishers), measured: measured}
	consuming, err := consumer.Consume(received.take, jetstream.PullMaxMessages(p.Prefetch))
	if err != nil {
		return result{}, fmt.Errorf("cannot consume: %w", err)
	}
	failures := make([]error, p.Publishers)
	var running sync.WaitGroup
	for i := range publishers {
		running.Go(func() { failures[i] = publishers[i].run(p, measured) })
	}
	running.Wait()
	if err := errors.Join(failures...); err != nil {
		return result{}, err
	}

	var r result
	var latencies []time.Duration
	for i := range publishers {
		r.Confirmed += publishers[i].confirmed
		latencies = append(latencies, publishers[i].latencies...)
	}
	if len(latencies) == 0 {
		return result{}, errors.New("no publish was acknowledged after the warm-up")
	}
	for deadline := time.Now().Add(drainTimeout); received.distinct.Load() < int64(r.Confirmed) && time.Now().Before(deadline); {
		time.Sleep(5 * time.Millisecond)
	}
	consuming.Stop()
	<-consuming.Closed()
	slices.Sort(latencies)
	seconds := (p.Duration - p.WarmUp).Seconds()
	r.ConfirmedRate = float64(len(latencies)) / seconds
	r.DeliveredRate = float64(received.counted.Load()) / seconds
	r.MedianMs = milliseconds(latencies[len(latencies)/2])
	r.P99Ms = milliseconds(latencies[len(latencies)*99/100])
	r.Undelivered = r.Confirmed - int(received.distinct.Load())
	r.Duplicated = int(received.repeated.Load())
	return r, nil
}

type publisher struct {
	connection *nats.Conn
	number     uint32
	confirmed  int
	// One entry for each acknowledgement in the measured span.
	latencies []time.Duration
}

type pending struct {
	ack  jetstream.PubAckFuture
	sent time.Time
}

// run keeps the window full until the end of the span, then waits for the remaining acknowledgements.
func (b *publisher) run(p plan, measured span) error {
	js, err := jetstream.New(b.connection, jetstream.WithPublishAsyncMaxPending(p.Window+1))
	if err != nil {
		return err
	}
	timeout := time.After(p.Duration + drainTimeout)
	window := make(chan pending, p.Window)
	// The client copies the body before PublishAsync returns, and reads it again only to retry.
	body := make([]byte, p.Size)
	binary.BigEndian.PutUint32(body, b.number)
	for sequence, now := uint32(0), time.Now(); ; {
		for ; len(window) < p.Window && now.Before(measured.until); sequence++ {
			binary.BigEndian.PutUint32(body[4:], sequence)
			ack, err := js.PublishAsync(p.Stream, body, jetstream.WithRetryAttempts(0))
			if err != nil {
				return fmt.Errorf("cannot publish: %w", err)
			}
			window <- pending{ack, now}
		}
		if len(window) == 0 {
			return nil
		}
		oldest := <-window
		select {
		case <-oldest.ack.Ok():
		case err := <-oldest.ack.Err():
			return fmt.Errorf("a publish was refused: %w", err)
		case <-timeout:
			return fmt.Errorf("%d publishes were not acknowledged within %v", len(window)+1, drainTimeout)
		}
		b.confirmed++
		if now = time.Now(); measured.contains(now) {
			b.latencies = append(b.latencies, now.Sub(oldest.sent))
		}
	}
}

type deliveries struct {
	measured span
	// By publisher and sequence number. Only take uses it, and the client never calls take concurrently.
	seen                        [][]bool
	distinct, repeated, counted atomic.Int64
}

func (d *deliveries) take(message jetstream.Msg) {
	// A failed acknowledgement shows as a repeated or missing delivery.
	_ = message.Ack()
	body := message.Data()
	if len(body) < stampBytes || int(binary.BigEndian.Uint32(body)) >= len(d.seen) {
		return
	}
	seen, sequence := &d.seen[binary.BigEndian.Uint32(body)], int(binary.BigEndian.Uint32(body[4:]))
	if sequence >= len(*seen) {
		*seen = append(*seen, make([]bool, sequence+1-len(*seen))...)
	}
	if (*seen)[sequence] {
		d.repeated.Add(1)
		return
	}
	(*seen)[sequence] = true
	d.distinct.Add(1)
	if d.measured.contains(time.Now()) {
		d.counted.Add(1)
	}
}

// failOver kills the stream's leader and measures the time until a later publish is acknowledged.
func failOver(p plan, js jetstream.JetStream, leader server) (result, error) {
	body := make([]byte, p.Size)
	publish := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		_, err := js.Publish(ctx, p.Stream, body, jetstream.WithRetryAttempts(0))
		return err
	}
	for range beforeKill {
		if err := publish(leaderTimeout); err != nil {
			return result{}, fmt.Errorf("cannot publish before the kill: %w", err)
		}
	}
	if leader.PID <= 0 {
		return result{}, fmt.Errorf("invalid -plan: %s has no process ID", leader.Name)
	}
	if err := syscall.Kill(leader.PID, syscall.SIGKILL); err != nil {
		return result{}, fmt.Errorf("cannot kill %s: %w", leader.Name, err)
	}
	for killed := time.Now(); time.Since(killed) < leaderTimeout; time.Sleep(time.Millisecond) {
		if publish(retryTimeout) == nil {
			gap := milliseconds(time.Since(killed))
			return result{GapMs: &gap}, nil
		}
	}
	return result{}, nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }
