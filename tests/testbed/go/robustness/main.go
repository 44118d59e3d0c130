// Command robustness runs the traffic of etcd's robustness tests against one cluster, and lets etcd's own validation judge
// the history: linearizability (with Porcupine), reads at past revisions, and the watch guarantees.
//
// Each line of the input lists the members' present client addresses. The end of the input ends the run. Each line of the
// output is the verdict so far, as JSON. The first piece that fails ends the run.
//
// The cost of a check grows faster than its history, so the run is cut into pieces. Each piece has its own keys, and begins
// before the previous piece ends, so that every moment is inside a piece. The cluster must not be compacted meanwhile.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

var (
	length     = flag.Duration("piece", 30*time.Second, "length of a piece; an outage extends it")
	keep       = flag.String("keep", os.TempDir(), "folder for the history of a piece that fails")
	tlsFolder  = flag.String("tls", "", "folder with tls.crt, tls.key and ca.crt, for mTLS")
	serverName = flag.String("server-name", "", "a name in every member's certificate")
)

// After the end of the input, the cluster has this long to answer for the last piece.
const grace = time.Minute

type verdict string

const (
	passed    verdict = "passed"
	violated  verdict = "violated"
	undecided verdict = "undecided"
)

type totals struct {
	Verdict verdict `json:"verdict"`
	Why     string  `json:"why,omitempty"`
	Pieces  int     `json:"pieces"`
	// Reads that failed say nothing, and are not counted.
	Operations int `json:"operations"`
	Writes     int `json:"writes"`
	// Writes without an answer.
	Unknown int `json:"unknown"`
	Events  int `json:"events"`
}

func main() {
	flag.Parse()
	// etcd's validation prints differences to stdout.
	output := json.NewEncoder(os.Stdout)
	os.Stdout = os.Stderr
	// etcd's defaults are for an idle machine.
	traffic.RequestTimeout, traffic.WatchTimeout = time.Second, 2*time.Second

	sum := totals{Verdict: passed}
	if err := run(&sum, output); err != nil {
		if sum.Verdict == passed {
			sum.Verdict = undecided
		}
		sum.Why = err.Error()
		output.Encode(sum)
		os.Exit(1)
	}
}

func run(sum *totals, output *json.Encoder) error {
	members, err := newRelay(*tlsFolder, *serverName)
	if err != nil {
		return err
	}
	ctx, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	ended := make(chan struct{})
	go func() {
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			members.set(strings.Fields(input.Text()))
		}
		close(ended)
		time.AfterFunc(grace, giveUp)
	}()

	idle := 0
	current, err := begin(ctx, members.endpoints)
	for err == nil && current != nil {
		var next *piece
		select {
		case <-ended:
		case <-time.After(*length):
			if next, err = begin(ctx, members.endpoints); err != nil {
				return err
			}
		}
		before := *sum
		if err = current.check(ctx, sum); err != nil {
			return fmt.Errorf("piece %d: %w", sum.Pieces+1, err)
		}
		if sum.Writes-sum.Unknown == before.Writes-before.Unknown || sum.Events == before.Events {
			idle++
		}
		current, err = next, output.Encode(sum)
	}
	if err == nil && 2*idle > sum.Pieces {
		return errors.New("most pieces have no acknowledged write, or no watch event")
	}
	return err
}
