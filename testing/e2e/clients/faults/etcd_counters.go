// Counters on etcd's Go client. It prints the events of books.py.
//
//	etcd_counters ENDPOINTS KEY
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const counters = 3

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ",")})
	if err != nil {
		log.Fatal(err)
	}
	for number := 0; number < counters; number++ {
		go count(client, fmt.Sprintf("%s-%d", os.Args[2], number))
	}
	select {}
}

func count(client *clientv3.Client, key string) {
	for {
		if value, err := increment(client, key); err != nil {
			fmt.Println("error", err)
			time.Sleep(100 * time.Millisecond)
		} else {
			fmt.Println("counted", key, value)
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// The client has no timeout of its own. This is the one that etcdctl uses.
func increment(client *clientv3.Client, key string) (value int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err = concurrency.NewSTM(client, func(stm concurrency.STM) error {
		// A missing key counts as 0.
		value, _ = strconv.Atoi(stm.Get(key))
		value++
		stm.Put(key, strconv.Itoa(value))
		return nil
	}, concurrency.WithAbortContext(ctx))
	return value, err
}
