package hinted

import (
	"time"

	"github.com/starling-db/starling/causal"
)

// backlogAge is the age from which hints are a backlog although their target never stopped answering.
const backlogAge = time.Minute

// backlog follows the hints that had to wait for one target, so that their delivery is logged once. A slow
// target causes a steady trickle of hints, which is not a backlog.
type backlog struct {
	exists       bool
	numDelivered int
	lastEndedAt  time.Time
}

// observe is called regularly while the target has hints, with the creation time of the oldest.
func (b *backlog) observe(targetResponds bool, oldest causal.HLC, now time.Time) {
	// A hint can outlast its backlog, for example if its item keeps changing. It must not start another one.
	isOld := oldest != 0 && oldest.Time().After(b.lastEndedAt) && now.Sub(oldest.Time()) >= backlogAge
	b.exists = b.exists || !targetResponds || isOld
}

// finishPass returns the number of hints in the backlog if the pass completed its delivery, and otherwise 0.
func (b *backlog) finishPass(done *replayPass, now time.Time) (numHints int) {
	if !b.exists {
		return 0
	}
	b.numDelivered += done.numDelivered
	// Under load, the target may never be without hints, so a complete pass ends the backlog.
	if done.changedOwnersOnly || !done.deliveredAll() {
		return 0
	}
	numHints = b.numDelivered + done.numAckedButChanged
	*b = backlog{lastEndedAt: now}
	return numHints
}
