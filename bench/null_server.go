// A server of etcd's KV that answers at once and does nothing: what `etcdctl check perf` can reach on a machine.
// With -log FILE it answers after a sync of that file, one for all who wait: the least that a durable store does.
//
//	GO111MODULE=off GOPATH=/usr/share/gocode go run bench/null_server.go   # with Debian's golang-etcd-server-dev
//	etcdctl --endpoints 127.0.0.1:2999 check perf --load=l
package main

import (
	"context"
	"flag"
	"log"
	"net"
	"os"
	"syscall"

	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc"
)

// What check perf does not ask for is left to the embedded interface, which is nil.
type kv struct {
	pb.KVServer
	// Puts that wait for a sync; nil without a log.
	waiting chan chan struct{}
}

var header = &pb.ResponseHeader{Revision: 1}

func (s kv) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	if s.waiting != nil {
		synced := make(chan struct{})
		s.waiting <- synced
		<-synced
	}
	return &pb.PutResponse{Header: header}, nil
}

func (kv) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: header}, nil
}

func (kv) DeleteRange(context.Context, *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return &pb.DeleteRangeResponse{Header: header}, nil
}

// Overwrites one block durably for each group of puts.
func (s kv) syncAll(path string) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY|syscall.O_DSYNC, 0o600)
	if err != nil {
		log.Fatal(err)
	}
	block := make([]byte, 4096)
	for first := range s.waiting {
		others := len(s.waiting)
		if _, err := file.WriteAt(block, 0); err != nil {
			log.Fatal(err)
		}
		close(first)
		for ; others > 0; others-- {
			close(<-s.waiting)
		}
	}
}

func main() {
	path := flag.String("log", "", "a new file to sync before puts are answered")
	flag.Parse()
	var store kv
	if *path != "" {
		store.waiting = make(chan chan struct{}, 1024)
		go store.syncAll(*path)
	}
	socket, err := net.Listen("tcp", "127.0.0.1:2999")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, store)
	log.Fatal(server.Serve(socket))
}
