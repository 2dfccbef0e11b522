package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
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
	check(t, err == nil && must(client.Outcome(ctx, "never-begun")) == althing.NotFound, err)
	// This id would have been assigned in 1970.
	_, err = client.Outcome(ctx, "tx.1.1")
	check(t, errors.Is(err, althing.ErrOutcomeForgotten), err)
}

func TestASwallowedFailureAbortsEverything(t *testing.T) {
	client, databases := setUp(t)
	for _, fail := range []func(*althing.Tx){
		func(tx *althing.Tx) {
			must(tx.Enlist(ctx, "pg", databases[1].DB, nil)).ExecContext(ctx, "SELECT 1 / 0")
		},
		func(tx *althing.Tx) {
			must(must(tx.Enlist(ctx, "pg", databases[1].DB, nil)).ExecContext(ctx, "ROLLBACK"))
		},
		func(tx *althing.Tx) {
			must(must(tx.Enlist(ctx, "pg", databases[1].DB, nil)).ExecContext(ctx, "ROLLBACK AND CHAIN"))
		},
		func(tx *althing.Tx) { must(tx.Enlist(ctx, "pg", databases[1].DB, nil)).ExecLast(ctx, "SELECT 1 / 0") },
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

func TestASavepointTakesItsMessagesAndKeysWithIt(t *testing.T) {
	client, databases := setUp(t)
	received := make(chan string, 8)
	subscriber := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		received <- r.URL.Query().Get("gid") + " " + string(must(io.ReadAll(r.Body)))
	}))
	defer subscriber.Close()
	must(http.Get("http://" + strings.TrimPrefix(endpoint, "http://") + "/api/dtmsvr/subscribe?topic=nested&url=" + subscriber.URL)).Body.Close()

	ids := map[string]string{}
	steps := "0|pg:-- name Mark\nsavepoint a|1|maria:SAVEPOINT `B`|2|pg:/* a * b */ ROLLBACK /**/ TO a|3|maria:rollback work to savepoint b|4|pg:RELEASE a|5|" +
		"maria:RELEASE SAVEPOINT b|6|pg:SAVEPOINT never_released|7"
	err := client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error {
		for _, step := range strings.Split(steps, "|") {
			name, statement, _ := strings.Cut(step, ":")
			for _, db := range databases {
				if db.resource == name {
					must(must(tx.Enlist(ctx, name, db.DB, nil)).ExecContext(ctx, statement))
				}
			}
			if statement == "" {
				ids[name] = must(tx.Publish(ctx, althing.Topic("nested"), name))
				must(0, tx.Put(ctx, "go-nested/"+name, name))
				value, _, err := tx.Get(ctx, "go-nested/"+name)
				check(t, value == name, value, err)
			}
		}
		return nil
	})
	check(t, err == nil, err)
	tx := must(client.Begin(ctx, althing.TxOptions{}))
	defer tx.Rollback()
	for _, name := range strings.Split("01234567", "") {
		_, exists, err := tx.Get(ctx, "go-nested/"+name)
		check(t, err == nil && exists != strings.Contains("123", name), name, exists, err)
		if exists {
			message := <-received
			check(t, message == ids[name]+" "+name, message, ids)
		}
	}
}

func TestARollbackToASavepointThatWasNotSeenAborts(t *testing.T) {
	client, databases := setUp(t)
	err := client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error {
		branch := must(tx.Enlist(ctx, databases[0].resource, databases[0].DB, nil))
		must(0, must(branch.QueryContext(ctx, "SAVEPOINT a")).Close())
		must(0, tx.Put(ctx, "go-unseen", "undone"))
		must(branch.ExecContext(ctx, "ROLLBACK TO a"))
		return nil
	})
	check(t, err != nil && strings.Contains(err.Error(), "cannot undo"), err)
}

func TestABusyClientSavesItsBeginsAndPreparesWithTheLastStatement(t *testing.T) {
	_, databases := setUp(t)
	var begins atomic.Int32
	member := httputil.NewSingleHostReverseProxy(must(url.Parse("http://" + strings.TrimPrefix(endpoint, "http://"))))
	counter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/commit") {
			begins.Add(1)
		}
		member.ServeHTTP(w, r)
	}))
	defer counter.Close()
	client := must(althing.New(althing.Config{Endpoints: []string{counter.URL}}))
	const transactions = 8
	for number := 0; number < transactions; number++ {
		err := client.Transact(ctx, althing.TxOptions{Enlist: []string{"maria", "pg"}}, func(tx *althing.Tx) error {
			for _, db := range databases {
				branch := must(tx.Enlist(ctx, db.resource, db.DB, nil))
				must(0, branch.ExecLast(ctx, fmt.Sprintf("INSERT INTO marks VALUES ('go-last-%d') -- a comment", number)))
				_, err := branch.ExecContext(ctx, "INSERT INTO marks VALUES ('go-too-late')")
				check(t, errors.Is(err, sql.ErrConnDone), err)
			}
			return nil
		})
		check(t, err == nil, err)
	}
	for number := 0; number < transactions; number++ {
		expectMarks(t, databases, fmt.Sprint("go-last-", number), 1)
	}
	check(t, begins.Load() < transactions, begins.Load())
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
	err = client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error { return tx.Guard(ctx, lock) })
	check(t, errors.Is(err, althing.ErrLockLost), err)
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

func TestJoinedWorkEndsWithTheOuterTransaction(t *testing.T) {
	client, databases := setUp(t)
	for expected, failure := range []error{errors.New("swallowed"), nil} {
		err := client.Transact(ctx, althing.TxOptions{}, func(outer *althing.Tx) error {
			_ = client.Transact(outer.Context(ctx), althing.TxOptions{}, func(tx *althing.Tx) error {
				mark(tx, databases, "go-joined")
				return failure
			})
			expectMarks(t, databases, "go-joined", 0)
			return nil
		})
		check(t, errors.Is(err, failure), err)
		expectMarks(t, databases, "go-joined", expected)
	}
}

func TestWorkThatCannotJoinCommitsAloneOnlyIfItSaysSo(t *testing.T) {
	client, databases := setUp(t)
	failure := errors.New("the outer work fails")
	err := client.Transact(ctx, althing.TxOptions{}, func(outer *althing.Tx) error {
		inner := outer.Context(ctx)
		_, began := client.Begin(inner, althing.TxOptions{})
		_, once := althing.Once(inner, client, althing.TxOptions{ID: "go-inner"}, func(*althing.Tx) (int, error) { return 1, nil })
		_, submitted := client.Submit(inner, "go-inner", map[string]any{})
		for _, refusal := range []error{began, once, submitted} {
			check(t, refusal != nil && strings.Contains(refusal.Error(), "to commit it alone"), refusal)
		}
		must(0, client.Transact(inner, althing.TxOptions{Nested: althing.Separate}, func(tx *althing.Tx) error {
			mark(tx, databases, "go-separate")
			return nil
		}))
		return failure
	})
	check(t, errors.Is(err, failure), err)
	expectMarks(t, databases, "go-separate", 1)
}

func TestWorkThatOutlivesItsTransactionDoesNotBeginAnother(t *testing.T) {
	client, _ := setUp(t)
	for _, failure := range []error{errors.New("the outer work fails"), nil} {
		var inherited context.Context
		_ = client.Transact(ctx, althing.TxOptions{}, func(outer *althing.Tx) error {
			inherited = outer.Context(ctx)
			return failure
		})
		err := client.TransactWithRetry(inherited, althing.TxOptions{}, func(*althing.Tx) error { return nil })
		check(t, errors.Is(err, althing.ErrTxDone), err)
	}
}

func TestAClientThatHangsLosesItsRowsAndIsToldWhy(t *testing.T) {
	client, databases := setUp(t)
	err := client.Transact(ctx, althing.TxOptions{Timeout: 2 * time.Second}, func(tx *althing.Tx) error {
		mark(tx, databases, "go-hung")
		for _, db := range databases {
			// It waits for the transaction's row with the same key.
			must(db.Exec("INSERT INTO marks VALUES ('go-hung')"))
		}
		return nil
	})
	var aborted *althing.AbortedError
	check(t, errors.As(err, &aborted) && aborted.Kind == "timeout", err)
	expectMarks(t, databases, "go-hung", 1)
}

func TestATokenIsKeptForItsLeastHoldingTime(t *testing.T) {
	client, _ := setUp(t)
	options := althing.LockOptions{Kind: "token", MinHold: time.Minute}
	check(t, must(client.Lock(ctx, "go-nightly", options)).Release(ctx) == nil)
	_, err := client.Lock(ctx, "go-nightly", options)
	check(t, errors.Is(err, althing.ErrLockNotGranted), err)
}
