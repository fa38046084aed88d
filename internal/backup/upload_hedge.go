package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/ring"
)

// requestHedger runs a hedged upload over several routes. A route is the ID of the node that writes
// to the archive: this node, or a peer that acts as a proxy. The hedger starts with one route, adds
// the next whenever an attempt fails or all attempts stall, and takes the first success.
type requestHedger struct {
	self ring.NodeID
	// stallTimeout is how long all attempts may make no progress before another one starts.
	stallTimeout time.Duration
	// hedgeDelay, if not zero, is the delay after which a second attempt starts even if the first
	// has not stalled.
	hedgeDelay time.Duration
	// giveUpTimeout, if not zero, is how long all attempts may make no progress before they are canceled.
	giveUpTimeout time.Duration
}

// hedgedUpload is an upload that requestHedger can attempt on several routes at once.
type hedgedUpload interface {
	// routes returns the routes in order of preference. The result must include this node, for the
	// direct upload.
	routes() []ring.NodeID
	// attempt uploads the object through the given node. Whenever it makes progress, it does a
	// non-blocking send on the progressed channel. It must return when ctx is canceled.
	attempt(ctx context.Context, via ring.NodeID, progressed chan struct{}) error
	// onStall is called, on the goroutine of requestHedger.run, when all attempts have stalled.
	onStall()
}

// hedgeResult is the outcome of a hedged upload.
type hedgeResult struct {
	// err is nil if the upload succeeded. Otherwise it is history.ErrNameTaken from any attempt, or
	// the error of this node's own (direct) attempt.
	err          error
	winningRoute ring.NodeID   // the node that uploaded the object: this node or a peer
	duration     time.Duration // duration of the winning attempt
	// directErr is the error of this node's attempt to upload without a proxy. It is nil if that
	// attempt succeeded or was never started.
	directErr error
}

// run performs the upload. It ends when an attempt succeeds, when an attempt finds a different
// object under the same name, or when all attempts have failed. Before it returns, it cancels the
// remaining attempts and waits for them.
func (h requestHedger) run(ctx context.Context, upload hedgedUpload) (result hedgeResult) {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running []ring.NodeID
	queue := upload.routes()
	finished, progressed, returned := make(chan hedgeResult), make(chan struct{}, 1), make(chan struct{})
	defer close(returned)
	startNext := func() {
		if len(queue) == 0 {
			return
		}
		via := queue[0]
		queue, running = queue[1:], append(running, via)
		attempts.Go(func() {
			start := time.Now()
			err := upload.attempt(ctx, via, progressed)
			if errors.Is(err, context.Canceled) && errors.Is(context.Cause(ctx), errStalled) {
				err = errStalled
			}
			select {
			case finished <- hedgeResult{winningRoute: via, err: err, duration: time.Since(start)}:
			case <-returned:
			}
		})
	}
	timer := time.NewTimer(h.stallTimeout)
	defer timer.Stop()
	var overdue <-chan time.Time
	if h.hedgeDelay > 0 {
		overdue = time.After(h.hedgeDelay)
	}
	onProgress := func() {}
	if h.giveUpTimeout > 0 {
		giveUp := time.AfterFunc(h.giveUpTimeout, func() { cancel(errStalled) })
		defer giveUp.Stop()
		onProgress = func() { giveUp.Reset(h.giveUpTimeout) }
	}
	for startNext(); len(running) > 0; timer.Reset(h.stallTimeout) {
		select {
		case <-progressed:
			onProgress()
		case <-overdue:
			if len(running) == 1 {
				startNext()
			}
		case <-timer.C:
			upload.onStall()
			// If all routes have been tried, queue the failed ones again. They may have recovered.
			if len(queue) == 0 && len(running) <= maxProxies {
				queue = slices.DeleteFunc(upload.routes(), func(id ring.NodeID) bool {
					return slices.Contains(running, id)
				})
			}
			startNext()
		case done := <-finished:
			running = slices.DeleteFunc(running, func(id ring.NodeID) bool { return id == done.winningRoute })
			if done.winningRoute == h.self {
				result.directErr = done.err
			}
			if done.err == nil {
				if done.directErr = result.directErr; slices.Contains(running, h.self) {
					done.directErr = errStalled
				}
				return done
			}
			if errors.Is(done.err, history.ErrNameTaken) { // uploading through another node would fail too
				result.err = done.err
				return result
			}
			result.err = cmp.Or(result.directErr, done.err)
			startNext()
		}
	}
	return result
}
