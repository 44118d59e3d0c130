// Overwrites random keys as fast as etcd takes it, for benches/continuous.rs, and prints the last revision.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	endpoint := flag.String("endpoint", "", "a client URL")
	count := flag.Int64("count", 1, "writes in all")
	keys := flag.Int("keys", 1, "keys to choose from")
	clients := flag.Int("clients", 1, "writes in flight")
	size := flag.Int("size", 0, "bytes of a value, of which a quarter is random")
	flag.Parse()
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}})
	if err != nil {
		log.Fatal(err)
	}
	var begun atomic.Int64
	var writers sync.WaitGroup
	for range *clients {
		writers.Go(func() {
			random, value := rand.New(rand.NewSource(rand.Int63())), bytes.Repeat([]byte("x"), *size)
			for begun.Add(1) <= *count {
				random.Read(value[:*size/4])
				key := fmt.Sprintf("/registry/pods/%09d", random.Intn(*keys))
				if _, err := etcd.Put(context.Background(), key, string(value)); err != nil {
					log.Fatal(err)
				}
			}
		})
	}
	writers.Wait()
	last, err := etcd.Get(context.Background(), "none")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(last.Header.Revision)
}
