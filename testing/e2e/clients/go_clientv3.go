// Go's clientv3, etcd's own client, against one endpoint, and against one that wants certificates and passwords.
//
//	go_clientv3 HOST:PORT SECURE_HOST:PORT CA_FILE CERTIFICATE_FILE KEY_FILE
//
// Prints one line a claim.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"go.etcd.io/etcd/etcdserver/api/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/transport"
)

func main() {
	log.SetFlags(log.Lshortfile)
	if len(os.Args) != 6 {
		log.Fatal("takes HOST:PORT SECURE_HOST:PORT CA_FILE CERTIFICATE_FILE KEY_FILE")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client := connect(clientv3.Config{Endpoints: os.Args[1:2]})
	defer client.Close()

	keys(ctx, client)
	transactions(ctx, client)
	watches(ctx, client)
	leases(ctx, client)
	locks(ctx, client)
	elections(ctx, client)
	_, err := client.Get(ctx, "go/a", clientv3.WithRev(1e9))
	claim("errors: future revision", errors.Is(err, rpctypes.ErrFutureRev))
	secrets(ctx)
}

func claim(text string, holds bool) {
	if !holds {
		fmt.Println("FAIL " + text)
		os.Exit(1)
	}
	fmt.Println("ok   " + text)
}

// must returns what a call returned that should not fail.
func must[T any](answer T, err error) T {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
	return answer
}

func connect(config clientv3.Config) *clientv3.Client {
	config.DialTimeout = 5 * time.Second
	return must(clientv3.New(config))
}

func keys(ctx context.Context, client *clientv3.Client) {
	must(client.Delete(ctx, "go/", clientv3.WithPrefix()))
	must(client.Put(ctx, "go/a", "1"))
	must(client.Put(ctx, "go/b", "2"))
	claim("put and get", string(must(client.Get(ctx, "go/a")).Kvs[0].Value) == "1")
	last := must(client.Get(ctx, "go/", clientv3.WithLastKey()...))
	claim("get: sort and limit", len(last.Kvs) == 1 && string(last.Kvs[0].Key) == "go/b" && last.More)
	put := must(client.Put(ctx, "go/b", "3", clientv3.WithPrevKV()))
	claim("put returns the previous value", string(put.PrevKv.Value) == "2")
	old := must(client.Get(ctx, "go/b", clientv3.WithRev(put.Header.Revision-1)))
	claim("get: an earlier revision", string(old.Kvs[0].Value) == "2")
}

func transactions(ctx context.Context, client *clientv3.Client) {
	either := func(condition clientv3.Cmp) *clientv3.TxnResponse {
		txn := client.Txn(ctx).If(condition).Then(clientv3.OpPut("go/t", "then"), clientv3.OpGet("go/t"))
		return must(txn.Else(clientv3.OpPut("go/t", "else")).Commit())
	}
	then := either(clientv3.Compare(clientv3.Value("go/a"), "=", "1"))
	claim("txn: then", then.Succeeded && string(then.Responses[1].GetResponseRange().Kvs[0].Value) == "then")
	claim("txn: else", !either(clientv3.Compare(clientv3.CreateRevision("go/none"), ">", 0)).Succeeded)

	increments := make(chan error)
	for i := 0; i < 2; i++ {
		go func() {
			_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
				stm.Put("go/a", stm.Get("go/a")+"0")
				return nil
			})
			increments <- err
		}()
	}
	err1, err2 := <-increments, <-increments
	both := string(must(client.Get(ctx, "go/a")).Kvs[0].Value) == "100"
	claim("software transactional memory: two at once", err1 == nil && err2 == nil && both)
}

func watches(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	since := must(client.Put(ctx, "go/w", "old")).Header.Revision
	must(client.Put(ctx, "go/w", "new"))
	watch := client.Watch(ctx, "go/w", clientv3.WithRev(since), clientv3.WithPrevKV())
	var seen []*clientv3.Event
	next := func() *clientv3.Event {
		for len(seen) == 0 {
			response := <-watch
			must(response, response.Err())
			seen = response.Events
		}
		event := seen[0]
		seen = seen[1:]
		return event
	}
	claim("watch: from a revision on", string(next().Kv.Value) == "old" && string(next().Kv.Value) == "new")
	must(client.Put(ctx, "go/w", "newer"))
	event := next()
	claim("watch: live, with the previous value", event.IsModify() && string(event.PrevKv.Value) == "new")
	must(client.Delete(ctx, "go/w"))
	claim("watch: a delete", next().Type == clientv3.EventTypeDelete)

	revision := must(client.Put(ctx, "go/elsewhere", "x")).Header.Revision
	quiet := client.Watch(ctx, "go/quiet", clientv3.WithProgressNotify())
	progress := <-quiet
	claim("watch: progress without events", progress.IsProgressNotify() && progress.Header.Revision >= revision)

	must(client.Compact(ctx, revision))
	compacted := <-client.Watch(ctx, "go/w", clientv3.WithRev(1))
	claim("watch: compacted history", errors.Is(compacted.Err(), rpctypes.ErrCompacted) && compacted.CompactRevision == revision)
}

func leases(ctx context.Context, client *clientv3.Client) {
	lease := must(client.Grant(ctx, 30)).ID
	must(client.Put(ctx, "go/leased", "x", clientv3.WithLease(lease)))
	claim("lease: keep alive", must(client.KeepAliveOnce(ctx, lease)).TTL == 30)
	left := must(client.TimeToLive(ctx, lease, clientv3.WithAttachedKeys()))
	claim("lease: time to live and keys", left.GrantedTTL == 30 && string(left.Keys[0]) == "go/leased")
	must(client.Revoke(ctx, lease))
	claim("lease: revoke deletes its keys", must(client.Get(ctx, "go/leased")).Count == 0)
	_, err := client.KeepAliveOnce(ctx, lease)
	claim("lease: nothing keeps a revoked one alive", errors.Is(err, rpctypes.ErrLeaseNotFound))

	short := must(client.Grant(ctx, 3)).ID
	put := must(client.Put(ctx, "go/short", "x", clientv3.WithLease(short)))
	keepAlive, stop := context.WithCancel(ctx)
	renewals := must(client.KeepAlive(keepAlive, short))
	for i := 0; i < 5; i++ {
		<-renewals
	}
	claim("lease: lives as long as it is kept alive", must(client.Get(ctx, "go/short")).Count == 1)
	stop()
	expiry := <-client.Watch(ctx, "go/short", clientv3.WithRev(put.Header.Revision+1))
	claim("lease: expiry deletes its keys", expiry.Events[0].Type == clientv3.EventTypeDelete)
}

func locks(ctx context.Context, client *clientv3.Client) {
	one, other := must(concurrency.NewSession(client)), must(concurrency.NewSession(client))
	defer other.Close()
	held, wanted := concurrency.NewMutex(one, "go-lock"), concurrency.NewMutex(other, "go-lock")
	must(0, held.Lock(ctx))
	hurried, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	claim("lock: a second holder waits", errors.Is(wanted.Lock(hurried), context.DeadlineExceeded))
	acquired := make(chan error)
	go func() { acquired <- wanted.Lock(ctx) }()
	must(0, one.Close())
	claim("lock: free when its session ends", <-acquired == nil)
	must(0, wanted.Unlock(ctx))
}

func elections(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	one, other := must(concurrency.NewSession(client)), must(concurrency.NewSession(client))
	defer one.Close()
	defer other.Close()
	first, second := concurrency.NewElection(one, "go-election"), concurrency.NewElection(other, "go-election")
	must(0, first.Campaign(ctx, "first"))
	leaders := second.Observe(ctx)
	claim("election: who leads", string((<-leaders).Kvs[0].Value) == "first")
	elected := make(chan error)
	go func() { elected <- second.Campaign(ctx, "second") }()
	must(0, first.Proclaim(ctx, "still first"))
	claim("election: a leader proclaims", string((<-leaders).Kvs[0].Value) == "still first")
	must(0, first.Resign(ctx))
	claim("election: the next in line follows", <-elected == nil && string((<-leaders).Kvs[0].Value) == "second")
	must(0, second.Resign(ctx))
}

func secrets(ctx context.Context) {
	certified := must(transport.TLSInfo{TrustedCAFile: os.Args[3], CertFile: os.Args[4], KeyFile: os.Args[5]}.ClientConfig())
	config := func(name, password string, tls *tls.Config) clientv3.Config {
		return clientv3.Config{Endpoints: os.Args[2:3], TLS: tls, Username: name, Password: password, DialTimeout: 5 * time.Second}
	}
	uncertified := must(transport.TLSInfo{TrustedCAFile: os.Args[3]}.ClientConfig())
	_, err := clientv3.New(config("root", "rootpwd", uncertified))
	claim("tls: who shows no certificate is refused", err != nil)

	root := connect(config("root", "rootpwd", certified))
	defer root.Close()
	must(root.RoleAdd(ctx, "go"))
	must(root.RoleGrantPermission(ctx, "go", "go/", clientv3.GetPrefixRangeEnd("go/"), clientv3.PermissionType(clientv3.PermReadWrite)))
	must(root.UserAdd(ctx, "go", "gopwd"))
	must(root.UserGrantRole(ctx, "go", "go"))
	claim("auth: users and roles", must(root.UserGet(ctx, "go")).Roles[0] == "go")

	_, err = clientv3.New(config("go", "guess", certified))
	claim("auth: a wrong password is refused", errors.Is(err, rpctypes.ErrAuthFailed))
	client := connect(config("go", "gopwd", certified))
	defer client.Close()
	must(client.Put(ctx, "go/a", "1"))
	claim("auth: a user writes what their role may", must(client.Get(ctx, "go/a")).Count == 1)
	_, err = client.Put(ctx, "bob/a", "1")
	claim("auth: and nothing else", errors.Is(err, rpctypes.ErrPermissionDenied))
	must(root.UserChangePassword(ctx, "go", "changed"))
	_, err = client.Put(ctx, "go/a", "2")
	claim("auth: a changed password ends what was made with the old one", err != nil)
	must(root.UserDelete(ctx, "go"))
	must(root.RoleDelete(ctx, "go"))
}
