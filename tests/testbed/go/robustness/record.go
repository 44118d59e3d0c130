package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/metadata"
)

// Puts, transactions with deletes, and reads at the present and at past revisions. etcd's other mixes have a fixed prefix,
// or leases, which the events of a piece do not show.
var mix = traffic.EtcdPut

// A piece is the traffic under one prefix.
type piece struct {
	prefix    string
	endpoints []string
	// A revision before the piece's first write.
	start int64
	// Ends the traffic, and returns what the clients have recorded.
	stop func() []report.ClientReport
}

// begin waits until the cluster answers, and starts the traffic.
func begin(ctx context.Context, endpoints []string) (*piece, error) {
	p := &piece{prefix: fmt.Sprintf("history/%d/", time.Now().UnixMicro()), endpoints: endpoints}
	ids := identity.NewIDProvider()
	set := client.NewSet(ids, time.Now())
	var all []*client.RecordingClient
	for _, endpoint := range endpoints {
		c, err := set.NewClient([]string{endpoint})
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	// etcd's validation wants to see a read of the empty state.
	err := untilAnswered(ctx, traffic.RequestTimeout, func(ctx context.Context, n int) error {
		response, err := all[n].Get(ctx, p.prefix)
		if err == nil {
			p.start = response.Header.Revision
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	// Requests in flight may finish: cancelling them would only add writes with an unknown outcome.
	finish := make(chan struct{})
	keys := traffic.NewKeyStore(10, p.prefix)
	var running sync.WaitGroup
	for n, c := range all {
		running.Go(func() {
			mix.RunKeyValueLoop(ctx, c, traffic.RunTrafficLoopParam{
				// Different rates, so that the clients' requests meet at every distance.
				QPSLimiter:                         rate.NewLimiter(rate.Limit(3+n), 1),
				IDs:                                ids,
				NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(1),
				KeyStore:                           keys,
				Finish:                             finish,
			})
		})
		running.Go(func() {
			mix.RunWatchLoop(ctx, c, traffic.RunWatchLoopParam{
				Config:     traffic.Watch{RevisionOffsetRange: traffic.Range{Min: -min(100, p.start-1), Max: 10}},
				QPSLimiter: rate.NewLimiter(1, 1),
				KeyStore:   keys,
				Finish:     finish,
				Logger:     zap.NewNop(),
			})
		})
		running.Go(func() { p.follow(ctx, c, finish) })
	}
	p.stop = func() []report.ClientReport {
		close(finish)
		running.Wait()
		return set.Reports()
	}
	return p, nil
}

// follow keeps one watch open for the whole piece, so that the watch resumes on other members.
func (p *piece) follow(ctx context.Context, c *client.RecordingClient, finish <-chan struct{}) {
	// Watches with the same metadata share a gRPC stream, and a requested progress notification goes to the whole stream.
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, "watch", "whole-piece"))
	defer cancel()
	go func() {
		defer cancel()
		for {
			select {
			case <-finish:
				return
			case <-time.After(500 * time.Millisecond):
				// Without a timeout, it blocks while no member answers.
				asked, done := context.WithTimeout(ctx, traffic.RequestTimeout)
				c.RequestProgress(asked)
				done()
			}
		}
	}()
	for range c.Watch(ctx, p.prefix, p.start+1, true, true, true) {
	}
}

// stored returns the piece's events as one member has them, once the traffic has stopped. A write that is not among them
// can no longer affect a recorded answer. The last event is that of a marker, which shows that the list is complete.
func (p *piece) stored(ctx context.Context) (events []*clientv3.Event, err error) {
	marker := p.prefix + "end"
	err = untilAnswered(ctx, 5*traffic.RequestTimeout, func(ctx context.Context, n int) error {
		c, err := clientv3.New(clientv3.Config{Endpoints: p.endpoints[n : n+1], Logger: zap.NewNop()})
		if err != nil {
			return err
		}
		defer c.Close()
		put, err := c.Put(ctx, marker, "end")
		if err != nil {
			return err
		}
		events = nil
		// After a data loss, the marker's revision may be below the start.
		from := clientv3.WithRev(min(p.start+1, put.Header.Revision))
		for response := range c.Watch(ctx, p.prefix, clientv3.WithPrefix(), from) {
			if err := response.Err(); err != nil {
				return err
			}
			for _, event := range response.Events {
				events = append(events, event)
				if string(event.Kv.Key) == marker {
					return nil
				}
			}
		}
		return errors.New("the watch ended before the marker")
	})
	return events, err
}

// untilAnswered tries one endpoint after the other.
func untilAnswered(ctx context.Context, limit time.Duration, attempt func(context.Context, int) error) error {
	for n := 0; ; n = (n + 1) % clients {
		limited, cancel := context.WithTimeout(ctx, limit)
		err := attempt(limited, n)
		cancel()
		if err == nil || errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		fmt.Println(time.Now().Format(time.TimeOnly), "no answer:", err)
		select {
		case <-ctx.Done():
			return fmt.Errorf("the cluster does not answer: %w", err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
