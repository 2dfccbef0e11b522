package althing

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// LockOptions are the settings of a lock.
type LockOptions struct {
	// TTL is how long the lock outlives this process. It is rounded up to seconds, and the default is 10.
	TTL time.Duration
	// Kind is "consensus" (the default), "token", "ticket", "read", "write" or "semaphore".
	Kind string
	// Permits is how many may hold a semaphore.
	Permits int
	// MinHold keeps the lock from others for so long after the grant, even if it is released sooner. It is rounded up to seconds.
	MinHold time.Duration
}

// Lock is a held lock, which a goroutine renews until Release. It is not re-entrant.
type Lock struct {
	client *Client
	entry  entry
	key    string
	ttl    time.Duration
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
	State, Key, Lease string
	Fence             int64
	TTLSeconds        int64 `json:"ttl_seconds"`
}

// Lock waits until it holds the lock, or until ctx ends. The lock then outlives ctx, so call Release.
func (c *Client) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	requestID := make([]byte, 16)
	if _, err := rand.Read(requestID); err != nil {
		return nil, fmt.Errorf("althing: %w", err)
	}
	body := map[string]any{"name": name, "kind": firstOf(options.Kind, "consensus"), "wait": false, "request_id": hex.EncodeToString(requestID)}
	if options.TTL != 0 {
		body["ttl_seconds"] = int64((options.TTL + time.Second - 1) / time.Second)
	}
	if options.MinHold != 0 {
		body["min_hold_seconds"] = int64((options.MinHold + time.Second - 1) / time.Second)
	}
	if options.Permits != 0 {
		body["permits"] = options.Permits
	}
	var joined standing
	sent := time.Now()
	if err := c.call(ctx, request{path: c.lockPath("acquire"), body: body, repeatable: true}, &joined); err != nil {
		if statusOf(err) == 0 {
			// It may have arrived.
			c.leaveQueue(map[string]any{"name": name, "request_id": body["request_id"]})
		}
		return nil, notGranted(err)
	}
	ttl := time.Duration(joined.TTLSeconds) * time.Second
	lock := &Lock{client: c, entry: entry{name, joined.Lease, joined.Fence}, key: joined.Key, ttl: ttl, validUntil: sent.Add(ttl)}
	if joined.State != "held" || time.Since(sent) > ttl/3 {
		if err := lock.wait(ctx); err != nil {
			c.leaveQueue(lock.entry)
			return nil, notGranted(err)
		}
	}
	lock.ctx, lock.cancel = context.WithCancel(context.Background())
	go lock.keep()
	return lock, nil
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

func (l *Lock) wait(ctx context.Context) error {
	answered := time.Now()
	for {
		isHeld, err := l.renew(ctx, "wait", shorter(answerTimeout, l.ttl*6/10))
		switch {
		case isHeld:
			return nil
		case err == nil:
			answered = time.Now()
		case !errors.Is(err, ErrUnavailable) || time.Since(answered) > l.client.retryFor:
			return err
		default:
			if err := sleep(ctx, retryDelay); err != nil {
				return err
			}
		}
	}
}

// keep renews when a third of the TTL has passed. A silent member gets a sixth, which leaves time for the others. They get a third, in
// case all are slow. A sole one gets all.
func (l *Lock) keep() {
	defer l.cancel()
	var err error
	for {
		pause := l.left() - l.ttl*2/3
		if pause < retryDelay {
			pause = shorter(retryDelay, l.left())
		}
		if sleep(l.ctx, pause) != nil || l.Err() != nil {
			return
		}
		answerWithin := l.ttl / 6
		if len(l.client.members) == 1 {
			answerWithin = l.ttl
		} else if err != nil {
			answerWithin = l.ttl / 3
		}
		if _, err = l.renew(l.ctx, "renew", shorter(answerWithin, l.left())); statusOf(err) == http.StatusGone {
			return
		}
	}
}

// renew asks one member, and returns whether it confirmed that the lock is held.
func (l *Lock) renew(ctx context.Context, step string, answerWithin time.Duration) (bool, error) {
	var now standing
	sent := time.Now()
	err := l.client.call(ctx, request{path: l.client.lockPath(step), body: l.entry, answerWithin: answerWithin, once: true}, &now)
	if err != nil {
		return false, err
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.validUntil = sent.Add(time.Duration(now.TTLSeconds) * time.Second)
	return now.State == "held", nil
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
	if status := statusOf(err); status == http.StatusConflict || status == http.StatusGone {
		return fmt.Errorf("%w: %v", ErrLockNotGranted, err)
	}
	return err
}

func shorter(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}
