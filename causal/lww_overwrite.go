package causal

import "slices"

// Overwrite describes whether the winner of a last-write-wins merge had seen the loser.
type Overwrite uint8

const (
	// OverwriteSeen means that the winning write was made with knowledge of the losing write, or
	// that both are the same write.
	OverwriteSeen Overwrite = iota
	// OverwriteUnseen means that the winning write was first applied without knowledge of the loser.
	OverwriteUnseen
	// OverwriteUnknown means that the winner's causal history is too short to determine whether the
	// winner had seen the loser.
	OverwriteUnknown
)

// ClassifyOverwrite reports whether the winning write was made with knowledge of the losing write.
// Both arguments are versions of one last-write-wins item, and the loser has the lower dot. The
// winner's causal history must not have been purged.
//
// The returned dot identifies the overwritten write, and is normally loser.Dot. The exception is
// when the two versions are attempts of the same write. The later attempt may have overwritten a
// third write that the earlier attempt had not seen. The returned dot then holds only the timestamp
// of that third write.
func ClassifyOverwrite(winner, loser *Version) (_ Overwrite, discarded Dot) {
	id, history := loser.RequestID, winner.Past.requestIDs
	switch {
	case winner.Dot.Actor == loser.Dot.Actor:
		return OverwriteSeen, loser.Dot
	case !id.IsZero() && id == winner.RequestID:
		for _, other := range slices.Backward(history) {
			if !loser.Past.HasRequestID(other) {
				return OverwriteUnseen, Dot{HLC: NewHLC(other.Millis(), 0)}
			}
		}
		return OverwriteSeen, loser.Dot
	case loser.Past.HasRequestID(winner.RequestID): // loser had overwritten an earlier attempt of winner's write
		return OverwriteUnseen, loser.Dot
	case winner.Past.HasRequestID(id):
		return OverwriteSeen, loser.Dot
	case id.IsZero() || id.Millis() < winner.Dot.HLC.Millis()-RetryWindow.Milliseconds():
		return OverwriteUnknown, loser.Dot
	case len(history) >= maxLWWRequestIDs && id.Compare(history[0]) < 0:
		return OverwriteUnknown, loser.Dot // lwwHistory may have evicted the ID
	}
	return OverwriteUnseen, loser.Dot
}
