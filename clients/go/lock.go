package althing

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"
)

const (
	// A member blocks a wait for a third of the TTL, and at most for this long.
	pollMax       = 5 * time.Second
	hedgeDelayMax = 2 * time.Second
	// Between rounds of tries to join a queue.
	rejoinDelay = 500 * time.Millisecond
)

// LockOptions are the settings of a lock.
type LockOptions struct {
	// TTL is how long the lock outlives this process. It is rounded up to seconds, and the default is 10.
	TTL time.Duration
	// Kind is "consensus" (the default), "token", "ticket", "read", "write" or "semaphore".
	Kind string
	// Permits is how many may hold a semaphore.
	Permits int
	// Resize joins a semaphore that is in use with other permits. The new number holds once the requests ahead have left.
	Resize bool
	// MinHold keeps the lock from others for so long after the grant, even if it is released sooner. It is rounded up to seconds.
	MinHold time.Duration
}

// Lock is a held lock, which a goroutine renews until Release. It is not re-entrant.
type Lock struct {
	client *Client
	entry  entry
	ttl    time.Duration
	// As of the last answer.
	isGranted bool
	// Ends when the lock is lost or released.
	ctx    context.Context
	cancel context.CancelFunc

	mutex      sync.Mutex
	validUntil time.Time
	isReleased bool
}

// entry names a holder or a waiter.
type entry struct {
	Name  string `json:"name"`
	Lease string `json:"lease"`
	Fence int64  `json:"fence"`
}

type standing struct {
	State, Lease string
	Fence        int64
	TTLSeconds   int64 `json:"ttl_seconds"`
}

// Lock waits until it holds the lock, or until ctx ends. The lock then outlives ctx, so call Release.
// The wait outlasts any outage, unless Config.RetryFor is set, or no member has ever answered this client.
func (c *Client) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	for {
		lock, err := c.joinQueue(ctx, name, options)
		if err != nil {
			return nil, notGranted(err)
		}
		if err = lock.wait(ctx); err == nil {
			lock.ctx, lock.cancel = context.WithCancel(context.Background())
			go lock.keep()
			return lock, nil
		}
		// An entry that has expired queues again. One that is gone sooner was removed on purpose.
		if statusOf(err) != http.StatusGone || lock.left() > 0 {
			c.leaveQueue(lock.entry)
			return nil, notGranted(err)
		}
	}
}

func (c *Client) joinQueue(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	requestID := make([]byte, 16)
	if _, err := rand.Read(requestID); err != nil {
		return nil, fmt.Errorf("althing: %w", err)
	}
	body := map[string]any{"name": name, "kind": firstOf(options.Kind, "consensus"), "wait": false, "request_id": hex.EncodeToString(requestID)}
	body["label"] = processLabel()
	if options.TTL != 0 {
		body["ttl_seconds"] = int64((options.TTL + time.Second - 1) / time.Second)
	}
	if options.MinHold != 0 {
		body["min_hold_seconds"] = int64((options.MinHold + time.Second - 1) / time.Second)
	}
	if options.Resize {
		body["resize"] = true
	}
	if options.Permits != 0 {
		body["permits"] = options.Permits
	}
	var joined standing
	sent := time.Now()
	acquire := request{path: c.lockPath("acquire"), body: body, repeatable: true}
	err := c.call(ctx, acquire, &joined)
	for errors.Is(err, ErrUnavailable) && options.Kind != "token" && c.hasBeenAnswered.Load() && !c.limitsOutages {
		log.Printf("%v; still trying to join the queue of %s", err, name)
		if err = sleep(ctx, rejoinDelay); err == nil {
			err = c.call(ctx, acquire, &joined)
		}
	}
	if err != nil {
		if statusOf(err) == 0 {
			// It may have arrived.
			c.leaveQueue(map[string]any{"name": name, "request_id": body["request_id"]})
		}
		return nil, err
	}
	lock := &Lock{client: c, entry: entry{name, joined.Lease, joined.Fence}, ttl: time.Duration(joined.TTLSeconds) * time.Second}
	lock.confirm(joined, sent)
	return lock, nil
}

// processLabel names this process in listings. Its parts are cut to fit the server's limit of 256 bytes.
func processLabel() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	user := firstOf(os.Getenv("USER"), os.Getenv("USERNAME"), fmt.Sprint("uid ", os.Getuid()))
	return fmt.Sprintf("%.24s@%.64s, pid %d", user, host, os.Getpid())
}

// Fence grows from holder to holder. A resource that refuses fences below the highest that it has seen is safe from a paused holder.
func (l *Lock) Fence() int64 {
	return l.entry.Fence
}

// Context returns a context that ends with parent, and when the lock is lost or released. Do the protected work under it.
func (l *Lock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	go func() {
		defer cancel()
		select {
		case <-ctx.Done():
		case <-l.ctx.Done():
		}
	}()
	return ctx, cancel
}

// Err returns nil while the lock is held, as far as this process can know, and otherwise wraps ErrLockLost.
func (l *Lock) Err() error {
	if l.ctx.Err() != nil || l.left() <= 0 {
		l.cancel()
		return fmt.Errorf("%w: %s", ErrLockLost, l.entry.Name)
	}
	return nil
}

// Release gives the lock up. Its error wraps ErrLockLost if the lock was not held until now. After any other error, the lock expires
// with its TTL at the latest. If ctx ends, Release still tries each member for two seconds. A second call does nothing.
func (l *Lock) Release(ctx context.Context) error {
	l.mutex.Lock()
	wasReleased := l.isReleased
	l.isReleased = true
	l.mutex.Unlock()
	if wasReleased {
		return nil
	}
	lost := l.Err()
	l.cancel()
	if lost != nil {
		// No answer could change the result, so an outage must not hold the caller for RetryFor.
		l.client.leaveQueue(l.entry)
		return lost
	}
	release := request{path: l.client.lockPath("release"), body: l.entry}
	err := l.client.call(ctx, release, &struct{}{})
	if statusOf(err) == http.StatusGone {
		lost = l.Err()
	} else if errors.Is(err, ErrUnavailable) {
		// From here on, "gone" may be the effect of the first request.
		release.repeatable = true
		if err = l.client.call(ctx, release, &struct{}{}); statusOf(err) == http.StatusGone {
			err = nil
		}
	}
	if err != nil && errors.Is(err, ctx.Err()) {
		l.client.leaveQueue(l.entry)
	}
	if lost != nil {
		return lost
	}
	return err
}

// wait polls until the lock is granted. A grant that comes late, after a pause or an election, is renewed before work starts.
func (l *Lock) wait(ctx context.Context) error {
	poll := request{path: l.client.lockPath("wait"), body: l.entry, answerWithin: shorter(pollMax, l.ttl/3) + l.hedgeDelay(), once: true}
	for !l.isGranted || l.left() < l.ttl/2 {
		var now standing
		sent := time.Now()
		if l.client.call(ctx, poll, &now) == nil {
			l.confirm(now, sent)
			continue
		}
		if err := sleep(ctx, retryDelay-time.Since(sent)); err != nil {
			return err
		}
		// Unlike a poll, a renewal is answered at once by a healthy member.
		if err := l.outlastOutage(ctx); err != nil {
			return err
		}
	}
	return nil
}

// outlastOutage renews, for as long as the client lets a waiter go without an answer.
func (l *Lock) outlastOutage(ctx context.Context) error {
	if !l.client.limitsOutages {
		return l.renew(ctx)
	}
	limit := l.client.retryFor
	if limit < l.hedgeDelay() {
		limit = l.hedgeDelay()
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := l.renew(limited)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fmt.Errorf("%w for %v, in the wait for %s", ErrUnavailable, limit, l.entry.Name)
	}
	return err
}

// keep renews when a third of the TTL has passed.
func (l *Lock) keep() {
	defer l.cancel()
	for {
		pause := l.left() - l.ttl*2/3
		if pause < retryDelay {
			pause = shorter(retryDelay, l.left())
		}
		if sleep(l.ctx, pause) != nil || l.Err() != nil {
			return
		}
		ctx, cancel := context.WithTimeout(l.ctx, l.left())
		err := l.renew(ctx)
		cancel()
		if statusOf(err) == http.StatusGone {
			return
		}
	}
}

func (l *Lock) renew(ctx context.Context) error {
	answered := l.client.renewHedged(ctx, l.entry, l.hedgeDelay())
	if answered.err == nil {
		l.confirm(answered.standing, answered.sent)
	}
	return answered.err
}

func (l *Lock) confirm(now standing, sent time.Time) {
	l.isGranted = now.State == "held"
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.validUntil = sent.Add(time.Duration(now.TTLSeconds) * time.Second)
}

func (l *Lock) hedgeDelay() time.Duration {
	return shorter(hedgeDelayMax, l.ttl/10)
}

func (l *Lock) left() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return time.Until(l.validUntil)
}

// leaveQueue spares the next waiter the TTL. If it fails, the entry expires.
func (c *Client) leaveQueue(entry any) {
	_ = c.cleanUp(c.lockPath("release"), entry, &struct{}{})
}

func (c *Client) lockPath(step string) string {
	return "locks/" + step + "?keyspace=" + url.QueryEscape(c.keyspace)
}

func notGranted(err error) error {
	var refusal *RefusedError
	switch {
	case !errors.As(err, &refusal):
	case refusal.Status == http.StatusConflict:
		return &NotGrantedError{Reason: refusal.Code, Message: refusal.Message}
	case refusal.Status == http.StatusGone:
		return &NotGrantedError{Reason: "removed", Message: refusal.Message}
	}
	return err
}

func shorter(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}
