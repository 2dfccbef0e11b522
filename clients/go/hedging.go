package althing

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"time"
)

const hedgedTryTimeout = 10 * time.Second

// try is one member's answer to a renewal.
type try struct {
	member   int32
	sent     time.Time
	standing standing
	err      error
}

// renewHedged tries until a member answers or refuses, or ctx ends. A try that is unanswered for hedgeAfter is kept, since its member
// may only be slow. The next try goes to the next endpoint.
func (c *Client) renewHedged(ctx context.Context, who entry, hedgeAfter time.Duration) try {
	body, err := json.Marshal(who)
	if err != nil {
		return try{err: err}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan try)
	renewal := request{path: c.lockPath("renew"), answerWithin: hedgedTryTimeout}
	ask := func(it try) {
		_, it.err = c.exchange(ctx, c.members[it.member], renewal, body, &it.standing)
		select {
		case ended <- it:
		case <-ctx.Done():
		}
	}
	started := time.Now()
	last := try{member: c.current.Load(), sent: started}
	next := time.After(hedgeAfter)
	hasWarned := false
	go ask(last)
	for {
		select {
		case <-ctx.Done():
			return try{err: ctx.Err()}
		case <-next:
			last = try{member: c.leave(last.member), sent: time.Now()}
			next = time.After(hedgeAfter)
			go ask(last)
		case it := <-ended:
			if it.err == nil || !isOutage(it.err) {
				c.current.CompareAndSwap(last.member, it.member)
				return it
			}
			if !hasWarned && time.Since(started) >= hedgedTryTimeout {
				hasWarned = true
				log.Printf("althing: no member serves the lock %s; still trying: %v", who.Name, it.err)
			}
			if it.sent.Equal(last.sent) {
				next = time.After(retryDelay - time.Since(it.sent))
			}
		}
	}
}

func isOutage(err error) bool {
	status := statusOf(err)
	return status == 0 || status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
}
