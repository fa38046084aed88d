package causal

import "slices"

// Overwrite describes whether the winner of a last-write-wins merge had seen the loser.
type Overwrite uint8

const (
	// OverwriteSeen means that the winner followed the loser, or that both are the same write.
	OverwriteSeen Overwrite = iota
	// OverwriteUnseen means that the winning write was first applied without knowledge of the loser.
	OverwriteUnseen
	// OverwriteUnknown means that the winner's history is too short to distinguish these cases.
	OverwriteUnknown
)

// ClassifyOverwrite reports whether winner had seen loser, a version of the same last-write-wins
// item with a lower dot. The history of winner must not have been purged.
//
// discarded is normally the dot of loser. If both versions are attempts of one write, winner may
// have overwritten a third write that loser had not seen. discarded then holds only that write's time.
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
	case loser.Past.HasRequestID(winner.RequestID): // loser followed an earlier attempt of winner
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
