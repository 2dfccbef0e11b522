package althing

import (
	"context"
	"errors"
)

// Nesting says what a transaction does if its context carries another; see Tx.Context.
type Nesting int

const (
	// Join makes the work of Transact part of the outer transaction, whose options apply. If that work fails, the whole aborts.
	// It is the default.
	Join Nesting = iota
	// Separate commits alone, even if the outer transaction aborts.
	Separate
)

type txKey struct{}

const separateAdvice = "to commit it alone, set TxOptions.Nested to Separate"

// Context returns a context that carries the transaction, so that a function which is called with it can join.
func (tx *Tx) Context(parent context.Context) context.Context {
	return context.WithValue(parent, txKey{}, tx)
}

func outerTx(ctx context.Context) *Tx {
	tx, _ := ctx.Value(txKey{}).(*Tx)
	return tx
}

// toJoin returns the transaction that new work becomes part of, if any.
func toJoin(ctx context.Context, options TxOptions) *Tx {
	if options.Nested == Separate {
		return nil
	}
	return outerTx(ctx)
}

func (tx *Tx) join(client *Client, work func(*Tx) error) (err error) {
	if client != tx.client {
		return errors.New("althing: cannot join the transaction of another client; " + separateAdvice)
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
