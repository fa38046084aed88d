package history

import "iter"

// maxReadAhead is the number of requests that one stage of a read has in flight, to hide the store's latency.
const maxReadAhead = 32

// readAhead runs loads concurrently, and yields their results in order. It has at most maxReadAhead loads
// that are running or whose results have not been yielded.
type readAhead[In, Out any] struct {
	load func(In) Out
	// abort is called if the consumer stops early. It must make the running loads return.
	abort func()
	// size, if set, returns the memory that a load needs. A load starts only if it is alone or if all
	// loads fit within maxBytes, including the one whose result the consumer is processing.
	size     func(In) int64
	maxBytes int64
	// slowStart is for a consumer that is likely to stop early. It limits the loads to one more than the
	// results so far, so that at most half of them are wasted.
	slowStart bool
}

// pendingLoad is a load whose result has not been yielded.
type pendingLoad[Out any] struct {
	result chan Out
	size   int64
}

// over returns the results for a sequence of inputs. No load outlives the iteration.
func (r readAhead[In, Out]) over(inputs iter.Seq[In]) iter.Seq[Out] {
	return func(yield func(Out) bool) {
		var queue []pendingLoad[Out]
		defer func() {
			if len(queue) > 0 {
				r.abort()
			}
			for _, p := range queue {
				<-p.result
			}
		}()
		queuedBytes, limit := int64(0), maxReadAhead
		if r.slowStart {
			limit = 1
		}
		yieldOldest := func() bool {
			oldest := queue[0]
			queue, queuedBytes, limit = queue[1:], queuedBytes-oldest.size, min(limit+1, maxReadAhead)
			return yield(<-oldest.result)
		}
		for in := range inputs {
			p := pendingLoad[Out]{result: make(chan Out, 1)}
			if r.size != nil {
				p.size = r.size(in)
			}
			for len(queue) >= limit || len(queue) > 0 && queuedBytes+p.size > r.maxBytes {
				if !yieldOldest() {
					return
				}
			}
			queue, queuedBytes = append(queue, p), queuedBytes+p.size
			go func() { p.result <- r.load(in) }()
		}
		for len(queue) > 0 && yieldOldest() {
		}
	}
}
