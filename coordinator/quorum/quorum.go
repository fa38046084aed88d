// Package quorum decides when a put or a get has enough replies. Put and Get are pure state
// machines, without I/O, clocks or goroutines. The caller sends the messages that they return,
// reports each outcome, and checks the verdict after every event. Tests can therefore explore every
// order of acknowledgments, losses and late replies.
//
// The rules follow sections 4.5 (N, R, W and the preference list) and 4.6 (sloppy quorums and
// hinted handoff) of the Dynamo paper, and are stricter where the paper is ambiguous: a fallback
// counts only as the substitute of one named owner, each owner counts once, and a read of divergent
// replicas does not return until enough of them hold the result. Only owners can confirm that a
// read's result lacks no write (see OwnerRule). For that reason, a read may ask a slow owner as well
// as its fallback, and then counts both.
//
// During a rebalance, or at a per-datacenter consistency level, a request has several owner sets
// and needs a quorum in each. A replica's answer counts in every set that it belongs to.
//
// A replica is identified by its index in the plan's list: the preference list for a put, the
// candidates for a get. The state machines are not safe for concurrent use.
package quorum

// PutVerdict is the status of a put. It leaves PutPending once and never changes after that.
type PutVerdict uint8

const (
	// PutPending means that the writes in flight can still decide the put either way.
	PutPending PutVerdict = iota
	// PutSucceeded means that W distinct owners of each set, or their fallbacks, have acknowledged.
	PutSucceeded
	// PutFailed means that the put can no longer reach W.
	PutFailed
)

// String returns the name of the verdict.
func (v PutVerdict) String() string { return enumName(v, "pending", "won", "lost") }

// GetVerdict is the status of a get. It moves from ReadPending to ReadAgreed, ReadDigestMismatch or
// ReadFailed, and from ReadDigestMismatch, after Get.StartWriteBack, to ReadWrittenBack or
// ReadFailed. Only Get.RequireOwners moves it back.
type GetVerdict uint8

const (
	// ReadPending means that the get is still waiting for answers, or for states that it needs to
	// merge.
	ReadPending GetVerdict = iota
	// ReadAgreed means that R replicas of each set have the same digest and the state is available. The
	// caller can reply.
	ReadAgreed
	// ReadDigestMismatch means that R replicas of each set have answered, their digests differ, and their
	// states are available. The caller must merge the states, call Get.StartWriteBack and wait for
	// ReadWrittenBack.
	ReadDigestMismatch
	// ReadWrittenBack means that enough replicas hold the merged state that no later quorum read can
	// miss it. The caller can reply.
	ReadWrittenBack
	// ReadFailed means that too few replicas remain to answer, to confirm the result (see
	// OwnersRequired) or, after Get.StartWriteBack, to hold the merged state.
	ReadFailed
)

// String returns the name of the verdict.
func (v GetVerdict) String() string {
	return enumName(v, "pending", "agreed", "conflict", "stable", "lost")
}

func enumName[V PutVerdict | GetVerdict | ActionKind](v V, names ...string) string {
	if int(v) < len(names) {
		return names[v]
	}
	return "invalid"
}

// Count is a request's progress toward its quorum, for replies and errors. With several owner sets,
// it describes the set that is farthest from its quorum.
type Count struct {
	// Required is the quorum size.
	Required int
	// Received is the number of replies that count toward Required.
	Received int
	// Live is the number of replicas that have replied successfully or may still do so. The quorum
	// is unreachable if Live < Required.
	Live int
	// Fallbacks is the number of received replies that came from fallbacks.
	Fallbacks int
}
