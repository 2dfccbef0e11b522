package althing

import (
	"context"
	"errors"
	"log"
	"sync"
)

// Nesting says what a transaction does if its context carries another; see Tx.Context. The zero value is like Separate, and logs a
// warning the first time.
type Nesting int

const (
	// Join makes the work of Transact part of the outer transaction, whose options apply. If that work fails, the whole aborts.
	Join Nesting = iota + 1
	// Separate commits alone, even if the outer transaction aborts.
	Separate
)

type txKey struct{}

var nestingWarning sync.Once

// Context returns a context that carries the transaction, so that a function which is called with it can join.
func (tx *Tx) Context(parent context.Context) context.Context {
	return context.WithValue(parent, txKey{}, tx)
}

func outerTx(ctx context.Context) *Tx {
	tx, _ := ctx.Value(txKey{}).(*Tx)
	return tx
}

// checkSeparate is called before a transaction of its own begins.
func checkSeparate(ctx context.Context, nested Nesting) error {
	switch {
	case outerTx(ctx) == nil || nested == Separate:
	case nested == Join:
		return errors.New("althing: only Transact can join a transaction")
	default:
		nestingWarning.Do(func() {
			log.Print("althing: a transaction commits even if the one around it aborts; set TxOptions.Nested to Join or Separate")
		})
	}
	return nil
}

func (tx *Tx) join(client *Client, work func(*Tx) error) (err error) {
	if client != tx.client {
		return errors.New("althing: cannot join the transaction of another client")
	}
	if err := tx.usable(); err != nil {
		return err
	}
	// It stays unless work returns.
	err = errors.New("joined work panicked")
	defer func() {
		if err != nil && tx.failure == nil {
			tx.failure = &AbortedError{ID: tx.id, Kind: kindOf(err), Cause: err}
		}
	}()
	return work(tx)
}
