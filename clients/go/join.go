package althing

import (
	"context"
	"errors"
	"regexp"
)

var sharedID = regexp.MustCompile(`^tx\.[0-9A-Za-z.]+$`)

// Share returns the id with which another service can Join. Commit only after that service has reported success, and never repeat the
// call to it within this transaction. From now on, Publish inside a savepoint returns an empty id.
func (tx *Tx) Share(ctx context.Context) (string, error) {
	if err := tx.usable(); err != nil {
		return "", err
	}
	if !tx.savepoints.share() {
		tx.failure = errors.New("althing: a savepoint cannot undo the work of another service")
		return "", tx.failure
	}
	if err := tx.sendHeld(ctx); err != nil {
		return "", err
	}
	tx.isShared = true
	return tx.id, nil
}

// Join runs work as a part of a transaction that another service has shared. Both must log in as the same user. If work returns nil,
// its changes take effect when that service commits. An error or a panic aborts the whole transaction.
func (c *Client) Join(ctx context.Context, id string, work func(*Tx) error) error {
	if !sharedID.MatchString(id) {
		return errors.New("althing: the transaction id does not come from Share")
	}
	tx := &Tx{client: c, id: id, timeout: defaultTimeout, isShared: true, isPart: true}
	defer tx.Rollback()
	if err := work(tx); err != nil {
		return tx.rollBackAfter(err)
	}
	if err := tx.prepare(ctx); err != nil {
		return tx.rollBackAfter(err)
	}
	tx.end()
	return nil
}
