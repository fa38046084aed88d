package register

// Read is the state machine of one linearizable read. It never prepares a ballot, so it does not
// disrupt concurrent changes.
type Read[V any] struct {
	isQuorum      QuorumFunc
	replies       map[int]Reply[V] // latest answer of each owner, by replica index
	writeBackSent bool
}

// Begin starts a read attempt and returns the step that queries the owners.
func (r *Read[V]) Begin(quorum QuorumFunc) Step[V] {
	*r = Read[V]{isQuorum: quorum, replies: make(map[int]Reply[V])}
	return Step[V]{Send: Message[V]{Kind: Query}}
}

// OnReply processes an owner's answer to any message of this attempt. The read is done when a
// quorum has voted for the same ballot.
func (r *Read[V]) OnReply(replica int, a Reply[V]) Step[V] {
	// An answer to an Accept message omits LowWatermark and GCThreshold, so keep the values from
	// this owner's earlier answer.
	earlier := r.replies[replica]
	a.LowWatermark, a.GCThreshold = max(a.LowWatermark, earlier.LowWatermark), max(a.GCThreshold, earlier.GCThreshold)
	r.replies[replica] = a
	best, agreed := r.highestAccepted()
	if !agreed {
		return Step[V]{}
	}
	return Step[V]{Done: true, Value: best.Value}
}

// AgreedAmong returns the result that the read would have if only the selected owners had answered. It
// lets a read finish if a quorum of owners is unable to accept a newer value.
func (r *Read[V]) AgreedAmong(selected func(replica int) bool) (value V, agreed bool) {
	best, agreed := highestAccepted(r.replies, selected, r.isQuorum)
	return best.Value, agreed
}

func (r *Read[V]) highestAccepted() (Reply[V], bool) {
	return highestAccepted(r.replies, func(int) bool { return true }, r.isQuorum)
}

// WriteBack asks the owners to accept the newest value at its original ballot. The coordinator
// calls WriteBack when all owners have answered or timed out and no ballot has a quorum. That means
// that a write is still in flight or was abandoned.
//
// If this attempt has already tried a write-back, or no owner has a value, WriteBack instead
// returns a Retry step that carries the newest value.
func (r *Read[V]) WriteBack() Step[V] {
	best, _ := r.highestAccepted()
	if r.writeBackSent || best.Accepted.IsZero() {
		return Step[V]{Retry: true, Value: best.Value}
	}
	r.writeBackSent = true
	return Step[V]{Send: Message[V]{Kind: Accept, Ballot: best.Accepted, Value: best.Value}}
}
