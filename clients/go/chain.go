package althing

import (
	"sort"
	"strings"
	"sync"
	"time"
)

const (
	// How long a chained transaction is kept for the next Begin. The cluster adds as much to its time-out.
	chainWait = 100 * time.Millisecond
	// The cluster's limit.
	offersMax = 8
	// A resource is asked for until so many commits in a row have not used it.
	offerCommits = 16
)

// begun is the answer to a begin.
type begun struct {
	ID       string
	Enlisted []script
	// The scripts of resources that the transaction may use.
	Offered []script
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

// recentResources are those whose scripts a begin asks for in advance, which saves a request for each.
type recentResources struct {
	mutex       sync.Mutex
	commitsLeft map[string]int
}

func (r *recentResources) add(used []*Branch) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	updated := map[string]int{}
	for resource, left := range r.commitsLeft {
		if left > 1 {
			updated[resource] = left - 1
		}
	}
	for _, branch := range used {
		updated[branch.script.Resource] = offerCommits
	}
	r.commitsLeft = updated
}

func (r *recentResources) offers() string {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	var names []string
	for resource := range r.commitsLeft {
		names = append(names, resource)
	}
	sort.Slice(names, func(a, b int) bool { return r.commitsLeft[names[a]] > r.commitsLeft[names[b]] })
	if len(names) > offersMax {
		names = names[:offersMax]
	}
	return strings.Join(names, ",")
}
