// Package invariants supports internal consistency checks that exist only in test builds. Guard each
// check with the constant [Enabled], so that the compiler removes it from a release:
//
//	if invariants.Enabled && s.queuedBytes < 0 {
//		invariants.Failf("the queue holds %d bytes", s.queuedBytes)
//	}
//
// Check only conditions that a bug alone can violate. Invalid input and corrupt data need an error.
// A check must have no side effects, and should not allocate unless it fails. Test each one with
// invariantstest.WantViolation. These are the main invariants:
//
//   - Merged siblings are sorted and concurrent.
//   - A record is written under its latch and can be decoded. Latches are acquired in order.
//   - A Merkle leaf changes under its latch, and subtracts the digest of the replaced state.
//   - Outside a rebuild, watermarks advance or are cleared. A rebuilding replica has no low watermark.
//   - Each replica of a write quorum is written once and counts once.
//   - Peer requests release the memory that they reserved, and a reservation stays in one pool.
//   - A ballot has one value, and a lower ballot never replaces a vote.
package invariants

import "fmt"

// BuildTag enables the checks. The plain name "invariants" would also enable Pebble's checks, which
// are slow and randomize its behavior.
const BuildTag = "starling_invariants"

// MessagePrefix starts the message of every violation.
const MessagePrefix = "invariant violated: "

// Failf reports a violated invariant by panicking with a string.
func Failf(format string, args ...any) {
	panic(MessagePrefix + fmt.Sprintf(format, args...))
}
