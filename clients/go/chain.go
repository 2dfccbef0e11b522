package althing

import (
	"sync"
	"time"
)

// How long a chained transaction is kept for the next Begin. The cluster adds as much to its time-out.
const chainWait = 100 * time.Millisecond

// begun is the answer to a begin.
type begun struct {
	ID       string
	Enlisted []script
}

// recentCommits lets a commit begin the next transaction, while a client runs one after the other. That saves a request for each.
type recentCommits struct {
	mutex sync.Mutex
	// The oldest comes first.
	commits []recentCommit
}

type recentCommit struct {
	// The options of its transaction.
	settings string
	// nil unless it has begun a transaction.
	next    *begun
	expires time.Time
}

func (r *recentCommits) add(settings string, next *begun) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.commits = append(r.commits, recentCommit{settings, next, time.Now().Add(chainWait)})
}

// take finds a commit with these settings that no other transaction has followed.
func (r *recentCommits) take(settings string) (next *begun, isFound bool) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for len(r.commits) > 0 && time.Now().After(r.commits[0].expires) {
		r.commits = r.commits[1:]
	}
	for index, commit := range r.commits {
		if commit.settings == settings {
			r.commits = append(r.commits[:index], r.commits[index+1:]...)
			return commit.next, true
		}
	}
	return nil, false
}
