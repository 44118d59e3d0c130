// Clients for benches/disruption.rs: six through the Service, and six with an endpoint for each member. Prints "ready" once
// all are connected, and a JSON report when its input ends.
//
// The program repeats no request. The library keeps its defaults, so it repeats a read that found a member unavailable.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	_ "google.golang.org/grpc/health"
)

const (
	connections  = 6
	period       = 25 * time.Millisecond
	leaseSeconds = 10
	// Longer than etcd's own limit of 7 s, so that its error is seen.
	limit = 10 * time.Second
)

// Addresses would make every broken connection an error of its own.
var address = regexp.MustCompile(`(\d+(\.\d+){3}|\[[0-9a-f:]+\]):\d+`)

// What one kind of clients has seen.
type report struct {
	mutex       sync.Mutex
	Requests    int            `json:"requests"`
	Failed      map[string]int `json:"failed"`
	SlowestMs   int64          `json:"slowestMs"`
	Slow        int            `json:"slow"`
	LostLeases  int            `json:"lostLeases"`
	LostWatches int            `json:"lostWatches"`
}

func (r *report) request(verb string, send func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	begin := time.Now()
	err := send(ctx)
	took := time.Since(begin)
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.Requests++
	r.SlowestMs = max(r.SlowestMs, took.Milliseconds())
	if took > 250*time.Millisecond {
		r.Slow++
	}
	if err != nil {
		r.Failed[verb+": "+address.ReplaceAllString(err.Error(), "ADDRESS")]++
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Opens a connection with its lease and watch. The result sends requests until stop is set.
func connect(config clientv3.Config, key string, r *report, stop *atomic.Bool) func() {
	etcd, ctx := must(clientv3.New(config)), context.Background()
	lease := must(etcd.Grant(ctx, leaseSeconds))
	renewals := must(etcd.KeepAlive(ctx, lease.ID))
	written := must(etcd.Put(ctx, key, "")).Header.Revision
	changes := etcd.Watch(ctx, key, clientv3.WithRev(written))
	var leaseLost, watchLost atomic.Bool
	var watched atomic.Int64
	go func() {
		for range renewals {
		}
		leaseLost.Store(true)
	}()
	go func() {
		var version int64
		for change := range changes {
			for _, event := range change.Events {
				if version != 0 && event.Kv.Version != version+1 {
					watchLost.Store(true)
				}
				version = event.Kv.Version
				watched.Store(event.Kv.ModRevision)
			}
		}
		watchLost.Store(true)
	}()
	return func() {
		for tick := time.Tick(period); !stop.Load(); <-tick {
			r.request("put", func(ctx context.Context) error {
				put, err := etcd.Put(ctx, key, "value")
				if err == nil {
					written = put.Header.Revision
				}
				return err
			})
			r.request("get", func(ctx context.Context) error {
				_, err := etcd.Get(ctx, key)
				return err
			})
		}
		for end := time.Now().Add(limit); watched.Load() < written && time.Now().Before(end); {
			time.Sleep(period)
		}
		expired := must(etcd.TimeToLive(ctx, lease.ID)).TTL < 0
		r.mutex.Lock()
		defer r.mutex.Unlock()
		if leaseLost.Load() || expired {
			r.LostLeases++
		}
		if watchLost.Load() || watched.Load() < written {
			r.LostWatches++
		}
	}
}

// The result makes ten new connections a second, each for one read, until stop is set.
func reconnect(config clientv3.Config, r *report, stop *atomic.Bool) func() {
	return func() {
		var running sync.WaitGroup
		for tick := time.Tick(100 * time.Millisecond); !stop.Load(); <-tick {
			running.Go(func() {
				r.request("get", func(ctx context.Context) error {
					etcd := must(clientv3.New(config))
					defer etcd.Close()
					_, err := etcd.Get(ctx, "new")
					return err
				})
			})
		}
		running.Wait()
	}
}

// Leaves a database with so many megabytes in use, and 32 free.
func fragment(config clientv3.Config, megabytes int64) {
	etcd, ctx := must(clientv3.New(config)), context.Background()
	value := strings.Repeat("x", 10_000)
	fill := func(prefix string, megabytes int64) {
		n := must(etcd.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count
		for ; n < megabytes*100; n += 100 {
			var puts []clientv3.Op
			for i := range int64(100) {
				puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, n+i), value))
			}
			must(etcd.Txn(ctx).Then(puts...).Commit())
		}
	}
	fill("kept/", megabytes)
	fill("freed/", 32)
	revision := must(etcd.Delete(ctx, "freed/", clientv3.WithPrefix())).Header.Revision
	must(etcd.Compact(ctx, revision, clientv3.WithCompactPhysical()))
}

func main() {
	service := flag.String("service", "", "the client URL of the Service")
	members := flag.String("members", "", "the client URLs of the members, with commas")
	megabytes := flag.Int64("fragment", 0, "only prepare a defragmentation of so many megabytes")
	more := flag.Bool("more", false, "add clients with health checks, and new connections through the Service")
	var files transport.TLSInfo
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "as for etcdctl")
	flag.StringVar(&files.CertFile, "cert", "", "as for etcdctl")
	flag.StringVar(&files.KeyFile, "key", "", "as for etcdctl")
	flag.Parse()
	viaService := clientv3.Config{Endpoints: []string{*service}, Logger: zap.NewNop()}
	if !files.Empty() {
		viaService.TLS = must(files.ClientConfig())
	}
	if *megabytes > 0 {
		fragment(viaService, *megabytes)
		return
	}
	direct := viaService
	direct.Endpoints = strings.Split(*members, ",")

	var stop atomic.Bool
	var clients []func()
	reports := map[string]*report{}
	configs := map[string]clientv3.Config{"service": viaService, "members": direct}
	if *more {
		direct.DialOptions = []grpc.DialOption{
			grpc.WithDisableServiceConfig(),
			grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy": "round_robin", "healthCheckConfig": {"serviceName": ""}}`),
		}
		configs["checking"] = direct
		reports["new"] = &report{Failed: map[string]int{}}
		clients = append(clients, reconnect(viaService, reports["new"], &stop))
	}
	for kind, config := range configs {
		reports[kind] = &report{Failed: map[string]int{}}
		for n := range connections {
			clients = append(clients, connect(config, fmt.Sprint(kind, "/", n), reports[kind], &stop))
		}
	}
	var running sync.WaitGroup
	for _, client := range clients {
		running.Go(client)
		// In step, all of them would hit or miss a short disruption together.
		time.Sleep(period / connections)
	}
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
	stop.Store(true)
	running.Wait()
	fmt.Println(string(must(json.Marshal(reports))))
}
