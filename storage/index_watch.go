package storage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/internal/protocol/register"
)

const (
	// maxWatchesPerStripe limits the watches under one latch. The least recently used one is evicted.
	maxWatchesPerStripe = 2
	// maxWatchListBytes is the size at which each of the two lists of a watch is full.
	maxWatchListBytes = 2 << 10
	// maxTokenPageBytes is the size at which TokenEntries ends a page.
	maxTokenPageBytes = 1 << 20
)

// tokenWatch follows the items with one ring token in an indexed bucket, from their first linearizable
// index query. The latch of the token guards it. It may list items that a failed write left unchanged.
type tokenWatch struct {
	bucket, token uint64

	// changes holds the latest writes to the token's Merkle leaf, as in TokenPage.LeafHistory.
	changes sizedList
	// trimmedHash belongs to the last change that was discarded. The changes of one batch share a hash,
	// so the remaining ones with this hash are an incomplete list.
	trimmedHash []byte

	// unvoted lists every record before the range key nextKey that does not count as a Paxos vote under
	// standing, or all such records once isChecked is set.
	standing  register.Standing
	unvoted   sizedList
	nextKey   []byte
	isChecked bool
}

// sizedList is a list that knows its size in bytes.
type sizedList struct {
	elements [][]byte
	size     int
}

func (l *sizedList) isFull() bool { return l.size >= maxWatchListBytes }

func (l *sizedList) has(e []byte) bool {
	return slices.ContainsFunc(l.elements, func(other []byte) bool { return bytes.Equal(e, other) })
}

func (l *sizedList) push(e []byte) {
	l.elements = append(l.elements, e)
	l.size += len(e)
}

func (l *sizedList) popOldest() []byte {
	e := l.elements[0]
	l.elements = slices.Delete(l.elements, 0, 1)
	l.size -= len(e)
	return e
}

func (w *tokenWatch) leaf() leafID { return leafID{w.bucket, uint16(LeafOf(w.token))} }

// notifyWatches records a write that is about to be applied. The caller must hold the item's latch.
func (is *IndexStore) notifyWatches(it *itemUpdate) {
	for _, w := range is.watches[stripeIndex(it.key.Token)] {
		if w.leaf() != leafIDForItem(it.dbKey) {
			continue
		}
		change := is.leafHash(w)
		if w.token == it.key.Token {
			change = append(change, it.dbKey[bucketPrefixSize:]...)
			w.recordVote(change[merkle.HashSize:], !it.new.countsAsVote(w.standing))
		}
		w.changes.push(change)
		for w.changes.isFull() {
			w.trimmedHash = slices.Clone(w.changes.popOldest()[:merkle.HashSize])
		}
	}
}

// recordVote keeps w.unvoted complete. It never removes a single key, because the write may yet fail. If
// a full list would change, the next query checks the records again.
func (w *tokenWatch) recordVote(key []byte, isUnvoted bool) {
	switch {
	case w.unvoted.has(key) == isUnvoted:
	case w.unvoted.isFull():
		w.checkAgain()
	case isUnvoted:
		w.unvoted.push(key)
	}
}

func (w *tokenWatch) checkAgain() { w.unvoted, w.nextKey, w.isChecked = sizedList{}, nil, false }

// useStanding makes the next query check the records again if that could change the list.
func (w *tokenWatch) useStanding(s register.Standing) {
	if s.Void != w.standing.Void || s.Settled != w.standing.Settled && w.unvoted.size > 0 {
		w.checkAgain()
	}
	w.standing = s
}

func (is *IndexStore) leafHash(w *tokenWatch) []byte {
	return merkle.AppendHashes(nil, is.engine.merkleLeaves.get(w.leaf()).Hash)
}

// watch returns the watch of a token, and creates it if necessary. The caller must hold the latch.
func (is *IndexStore) watch(bucket, token uint64) *tokenWatch {
	list := &is.watches[stripeIndex(token)]
	w := &tokenWatch{bucket: bucket, token: token}
	if i := slices.IndexFunc(*list, func(w *tokenWatch) bool { return w.bucket == bucket && w.token == token }); i >= 0 {
		w = (*list)[i]
		*list = slices.Delete(*list, i, i+1)
	} else if len(*list) == maxWatchesPerStripe {
		*list = slices.Delete(*list, 0, 1)
	}
	*list = append(*list, w)
	return w
}

// checkVotes examines the next few records of w. The caller must hold the latch.
func (is *IndexStore) checkVotes(w *tokenWatch) error {
	lower := binary.BigEndian.AppendUint64(bucketPrefix(itemPrefix, w.bucket), w.token)
	upper := prefixEnd(lower)
	if w.nextKey != nil {
		lower = append(bucketPrefix(itemPrefix, w.bucket), w.nextKey...)
	}
	var items, size int
	stopped := false
	err := is.engine.forEachRecord(lower, upper, func(dbKey, value []byte) (bool, error) {
		key := dbKey[bucketPrefixSize:]
		stopped = items == indexStepItems || size >= indexStepBytes || w.unvoted.isFull()
		if stopped {
			w.nextKey = slices.Clone(key)
			return false, nil
		}
		items++
		size += len(value)
		r, err := decodeRecord(dbKey, value)
		if err != nil || !r.countsAsVote(w.standing) { // reading a corrupt item reports and repairs it
			w.unvoted.push(slices.Clone(key))
		}
		return true, nil
	})
	w.isChecked = err == nil && !stopped
	return err
}

// TokenPage holds index entries, with the evidence from which a coordinator determines the items of one
// ring token on which replicas may differ. The caller must not modify the byte slices.
type TokenPage struct {
	Entries   [][]byte
	Exhausted bool
	// LeafHistory lists recent states of the token's Merkle leaf, oldest first, and ends with the state in
	// which Entries was read. Each is the leaf's hash, followed by the range key of the item that changed
	// next if that item has the token.
	LeafHistory [][]byte
	// Unvoted includes the range key of each item that does not count as a Paxos vote.
	Unvoted [][]byte
}

// TokenEntries is like Entries, but adds evidence about the items with one token, and waits
// until they are durable. The first call for a token reads all its records. The page is empty if too many
// of them lack a vote. The evidence is unreliable while the Merkle leaves need a recount.
func (is *IndexStore) TokenEntries(
	ctx context.Context, id IndexID, group int, token uint64, r index.Range, limit int,
) (page TokenPage, err error) {
	page.Exhausted = true
	stripe := stripeIndex(token)
	done := false
	step := func() (*inFlightCommit, error) {
		if is.find(id) == nil {
			return nil, ErrIndexNotBuilt
		}
		w := is.watch(id.Bucket, token)
		w.useStanding(is.items.promises.watermarks.For(group, token).Standing)
		done = w.isChecked || w.unvoted.isFull()
		if !done {
			return nil, is.checkVotes(w)
		}
		if !w.isChecked {
			return nil, nil
		}
		isIncomplete := func(change []byte) bool { return bytes.Equal(change[:merkle.HashSize], w.trimmedHash) }
		page.LeafHistory = slices.Clone(w.changes.elements)
		for len(page.LeafHistory) > 0 && isIncomplete(page.LeafHistory[0]) {
			page.LeafHistory = page.LeafHistory[1:]
		}
		page.LeafHistory = append(page.LeafHistory, is.leafHash(w))
		page.Unvoted = slices.Clone(w.unvoted.elements)
		page.Entries, page.Exhausted, err = readIndexEntries(ctx, is, id, r, indexReader{limit: limit, maxBytes: maxTokenPageBytes})
		return is.engine.stripes[stripe].lastSyncCommit.Load(), err
	}
	for !done && err == nil {
		err = cmp.Or(is.engine.commitSync(ctx, step, stripe), ctx.Err())
	}
	return page, err
}
