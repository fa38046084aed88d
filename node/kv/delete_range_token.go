package kv

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
)

// maxPromiseDoublings limits the lifetime of a resume token's promise to 16 seconds.
const maxPromiseDoublings = 5

// rangeProgress is the state of a range delete that its resume token carries.
type rangeProgress struct {
	// cutoff is the highest timestamp of a version to delete.
	cutoff causal.HLC
	// position is the storage key up to which the range is done, or empty at its start.
	position []byte

	// expiresMillis is the Unix time until which the deletes of a page may take effect, or 0 if the token promises nothing.
	// It never decreases, so it also covers the earlier tokens. Only a token with an expiry has the fields below.
	expiresMillis int64
	// numDoublings is how often the lifetime of the promise has been doubled for slow pages.
	numDoublings uint8
	// isDone is set after the last page.
	isDone bool
}

// renewPromise sets the expiry for a page that can begin at the given time.
func (p *rangeProgress) renewPromise(from time.Time) {
	p.expiresMillis = max(p.expiresMillis, from.Add(causal.PromiseLifetime<<p.numDoublings).UnixMilli())
}

func (p *rangeProgress) lengthenPromise() {
	p.numDoublings = min(p.numDoublings+1, maxPromiseDoublings)
}

// shortenPromise undoes one doubling if a page has ended in the first quarter of its promise, because the last one is
// waited for.
func (p *rangeProgress) shortenPromise(now time.Time) {
	if p.numDoublings > 0 && time.UnixMilli(p.expiresMillis).Sub(now) > (causal.PromiseLifetime<<p.numDoublings)*3/4 {
		p.numDoublings--
	}
}

// The sizes of the fields that precede the position in a token.
const (
	cutoffBytes  = 8
	promiseBytes = 8 + 1 + 1
)

// withPromise returns the fingerprint of a token that has an expiry. It differs at its start, because it ends with a prefix
// that the client chooses.
func withPromise(fingerprint []byte) []byte { return slices.Concat([]byte("promise"), fingerprint) }

func (p *rangeProgress) encode(fingerprint []byte) []byte {
	state := binary.BigEndian.AppendUint64(nil, uint64(p.cutoff))
	if p.expiresMillis != 0 {
		fingerprint = withPromise(fingerprint)
		state = append(binary.BigEndian.AppendUint64(state, uint64(p.expiresMillis)), p.numDoublings, 0)
		if p.isDone {
			state[len(state)-1] = 1
		}
	}
	return encodePageToken(fingerprint, append(state, p.position...))
}

func decodeRangeProgress(fingerprint, token []byte) (p rangeProgress, _ error) {
	state, err := decodePageToken(fingerprint, token)
	hasPromise := err != nil
	if hasPromise {
		state, err = decodePageToken(withPromise(fingerprint), token)
	}
	if err != nil || len(state) < cutoffBytes {
		return p, errInvalidPageToken
	}
	p.cutoff, p.position = causal.HLC(binary.BigEndian.Uint64(state)), state[cutoffBytes:]
	if !hasPromise {
		return p, nil
	}
	promise := p.position
	if len(promise) < promiseBytes || promise[8] > maxPromiseDoublings || promise[9] > 1 {
		return p, errInvalidPageToken
	}
	p.expiresMillis, p.numDoublings, p.isDone = int64(binary.BigEndian.Uint64(promise)), promise[8], promise[9] == 1
	p.position = promise[promiseBytes:]
	return p, nil
}
