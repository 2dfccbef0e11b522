package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"althing"
)

var (
	ctx      = context.Background()
	endpoint = strings.Split(os.Getenv("ALTHING_ENDPOINTS"), ",")[0]
)

func setUp(t *testing.T) (*althing.Client, []database) {
	databases := openDatabases()
	t.Cleanup(func() {
		for _, db := range databases {
			if db.Stats().InUse != 0 {
				t.Errorf("a connection to %s was not released", db.resource)
			}
			db.Close()
		}
	})
	return must(althing.New(althing.Config{})), databases
}

func mark(tx *althing.Tx, databases []database, name string) {
	for _, db := range databases {
		branch := must(tx.Enlist(ctx, db.resource, db.DB, &sql.TxOptions{Isolation: sql.LevelSerializable}))
		must(branch.ExecContext(ctx, fmt.Sprintf("INSERT INTO marks VALUES ('%s')", name)))
	}
}

func expectMarks(t *testing.T, databases []database, name string, expected int) {
	t.Helper()
	for _, db := range databases {
		var count int
		if err := db.QueryRow(fmt.Sprintf("SELECT count(*) FROM marks WHERE id = '%s'", name)).Scan(&count); err != nil || count != expected {
			t.Errorf("%s has %d marks of %s: %v", db.resource, count, name, err)
		}
	}
}

func check(t *testing.T, holds bool, found ...any) {
	t.Helper()
	if !holds {
		t.Fatal(found...)
	}
}

func post(path, body string) {
	must(http.Post("http://"+strings.TrimPrefix(endpoint, "http://")+path, "application/json", strings.NewReader(body))).Body.Close()
}

func TestDatabasesKeysAndMessagesCommitTogether(t *testing.T) {
	client, databases := setUp(t)
	received := make(chan string, 8)
	subscriber := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { received <- r.URL.Query().Get("gid") }))
	defer subscriber.Close()
	must(http.Get("http://" + strings.TrimPrefix(endpoint, "http://") + "/api/dtmsvr/subscribe?topic=go&url=" + subscriber.URL)).Body.Close()

	for _, commits := range []bool{false, true} {
		tx := must(client.Begin(ctx, althing.TxOptions{Enlist: []string{"pg"}}))
		mark(tx, databases, "go-together")
		check(t, tx.Put(ctx, "go", fmt.Sprint(commits)) == nil)
		id := must(tx.Publish(ctx, althing.Topic("go"), "{}"))
		// Open rows must not block the end.
		must(must(tx.Enlist(ctx, "pg", databases[1].DB, nil)).QueryContext(ctx, "SELECT 1"))
		if !commits {
			tx.Rollback()
			check(t, must(client.Outcome(ctx, tx.ID())) == althing.Aborted && tx.Commit(ctx) == althing.ErrTxDone)
			expectMarks(t, databases, "go-together", 0)
			continue
		}
		err := tx.Commit(ctx)
		check(t, err == nil && must(client.Outcome(ctx, tx.ID())) == althing.Committed, err)
		check(t, <-received == id, "the first message is not the committed one")
		expectMarks(t, databases, "go-together", 1)
	}
	err := client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error {
		value, exists, err := tx.Get(ctx, "go")
		check(t, exists && value == "true", value, err)
		return tx.Delete(ctx, "go")
	})
	check(t, err == nil && must(client.Outcome(ctx, "tx.0.0")) == althing.NotFound, err)
}

func TestASwallowedFailureAbortsEverything(t *testing.T) {
	client, databases := setUp(t)
	for _, fail := range []func(*althing.Tx){
		func(tx *althing.Tx) {
			must(tx.Enlist(ctx, "pg", databases[1].DB, nil)).ExecContext(ctx, "SELECT 1 / 0")
		},
		func(tx *althing.Tx) { tx.Publish(ctx, althing.Topic("nobody"), "") },
		func(tx *althing.Tx) { tx.Put(ctx, "key", "\xff") },
	} {
		err := client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error {
			mark(tx, databases, "go-swallowed")
			fail(tx)
			return nil
		})
		check(t, err != nil)
		expectMarks(t, databases, "go-swallowed", 0)
	}
}

func TestALockExcludesAndItsFencesRise(t *testing.T) {
	client, _ := setUp(t)
	var holders sync.WaitGroup
	fences := make(chan int64, 16)
	for holder := 0; holder < 8; holder++ {
		holders.Add(1)
		go func() {
			defer holders.Done()
			lock := must(client.Lock(ctx, "go-counter", althing.LockOptions{}))
			fences <- lock.Fence()
			time.Sleep(10 * time.Millisecond)
			fences <- lock.Fence()
			must(0, lock.Release(ctx))
		}()
	}
	holders.Wait()
	for last := int64(0); len(fences) > 0; {
		entered, left := <-fences, <-fences
		check(t, entered == left && entered > last, last, entered, left)
		last = left
	}
}

func TestALockOutlivesItsTTLBesideADeadEndpoint(t *testing.T) {
	dead := must(net.Listen("tcp", "127.0.0.1:0"))
	dead.Close()
	client := must(althing.New(althing.Config{Endpoints: []string{dead.Addr().String(), endpoint}}))
	lock := must(client.Lock(ctx, "go-long", althing.LockOptions{TTL: 4 * time.Second}))
	waiting, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := client.Lock(waiting, "go-long", althing.LockOptions{})
	check(t, errors.Is(err, context.DeadlineExceeded), err)
	_, err = client.Lock(ctx, "go-long", althing.LockOptions{Kind: "token"})
	check(t, errors.Is(err, althing.ErrLockNotGranted), err)
	check(t, lock.Release(ctx) == nil)
	check(t, must(client.Lock(ctx, "go-long", althing.LockOptions{Kind: "token"})).Release(ctx) == nil)
}

func TestAGuardStopsAHolderThatLostItsLock(t *testing.T) {
	client, databases := setUp(t)
	lock := must(client.Lock(ctx, "go-guarded", althing.LockOptions{TTL: 6 * time.Second}))
	held, cancel := lock.Context(ctx)
	defer cancel()
	err := client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error {
		check(t, tx.Guard(ctx, lock) == nil)
		mark(tx, databases, "go-guarded")
		post("/althing/v1/locks/break", `{"name": "go-guarded"}`)
		return nil
	})
	var aborted *althing.AbortedError
	check(t, errors.As(err, &aborted) && aborted.Retryable(), err)
	expectMarks(t, databases, "go-guarded", 0)
	<-held.Done()
	check(t, errors.Is(lock.Release(ctx), althing.ErrLockLost))
}

func TestALoginIsSentAndALostCommitIsUnknown(t *testing.T) {
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch user, password, _ := r.BasicAuth(); {
		case user != "ann" || password != "p:w":
			w.WriteHeader(http.StatusUnauthorized)
		case strings.HasSuffix(r.URL.Path, "/commit"):
			w.WriteHeader(http.StatusGatewayTimeout)
		default:
			fmt.Fprint(w, `{"id": "tx.1.1"}`)
		}
	}))
	defer member.Close()
	run := func(user string) error {
		client := must(althing.New(althing.Config{Endpoints: []string{member.URL}, User: user, RetryFor: 200 * time.Millisecond}))
		return client.Transact(ctx, althing.TxOptions{}, func(*althing.Tx) error { return nil })
	}
	var refused *althing.RefusedError
	var unknown *althing.UnknownOutcomeError
	check(t, errors.As(run("ann:wrong"), &refused) && refused.Status == http.StatusUnauthorized)
	check(t, errors.As(run("ann:p:w"), &unknown) && unknown.ID == "tx.1.1" && !errors.Is(unknown, althing.ErrUnavailable))
}

func TestRequestsFollowTheLeaderUntilItFails(t *testing.T) {
	asked, hint := make(chan string, 16), make(chan string, 1)
	member := func(name string) *httptest.Server {
		return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			asked <- name
			urls := <-hint
			hint <- urls
			w.Header().Set("Althing-Leader", urls)
			fmt.Fprint(w, `{"id": "tx.1.1"}`)
		}))
	}
	follower, leader := member("follower"), member("leader")
	defer follower.Close()
	hint <- "http://unlisted.invalid:2379," + leader.URL
	client := must(althing.New(althing.Config{Endpoints: []string{follower.URL, leader.URL}}))
	transact := func() string {
		check(t, client.Transact(ctx, althing.TxOptions{}, func(*althing.Tx) error { return nil }) == nil)
		return <-asked + " " + <-asked
	}
	check(t, transact() == "follower leader")
	leader.Close()
	check(t, transact() == "follower follower")
}
