package causal

// Overwrite describes whether the winner of a last-write-wins merge had seen the loser.
type Overwrite uint8

const (
	// OverwriteSeen means that the winner followed the loser, or that both are the same write.
	OverwriteSeen Overwrite = iota
	// OverwriteUnseen means that neither the winner's coordinator nor its context had the loser.
	OverwriteUnseen
	// OverwriteUnknown means that the winner's history is too short to distinguish these cases.
	OverwriteUnknown
)

// ClassifyOverwrite reports whether winner had seen loser, a version of the same last-write-wins
// item with a lower dot. The history of winner must not have been purged.
func ClassifyOverwrite(winner, loser *Version) Overwrite {
	id, history := loser.RequestID, winner.Past.requestIDs
	switch {
	case winner.Dot.Actor == loser.Dot.Actor || winner.replacesWithoutTiebreak(loser):
		return OverwriteSeen
	case id.IsZero() || id.Millis() < winner.Dot.HLC.Millis()-RetryWindow.Milliseconds():
		return OverwriteUnknown
	case len(history) >= maxLWWRequestIDs && id.Compare(history[0]) < 0:
		return OverwriteUnknown // lwwHistory may have evicted the ID
	}
	return OverwriteUnseen
}
