package kv

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// openForwards holds the forwarded attempts of one increment whose owners have not answered in time.
//
// Other writes abandon such an attempt, so a rejection by the next owner leaves their outcome unknown. A full
// counter rejects most increments, and its clients may send one without its writer only if every attempt was
// rejected. The attempts of an increment therefore stay open until its outcome is known.
type openForwards struct{ attempts []*openForward }

type openForward struct {
	putForwarder // a copy, which receives the reply
	cancel       context.CancelFunc
	done         chan struct{} // closed when err is set
	err          error
}

// submitClientIncrement is like submitIncrement for a writer or a request ID that the client has chosen.
func (s *Service) submitClientIncrement(ctx context.Context, w *write, req *pb.IncrementRequest) (*pb.PutResponse, error) {
	open := new(openForwards)
	defer open.close()
	w.openForwards = open
	written, err := s.submitIncrement(ctx, w, req)
	if err == nil {
		return written, nil
	}
	for _, a := range open.attempts {
		<-a.done // at the deadline of ctx, if not before
		if a.err == nil {
			a.copySessionToken(w.SessionToken)
			return a.response, nil
		}
		if mayHaveApplied(a.err) && !mayHaveApplied(err) {
			err = asOutcomeUnknown(err)
		}
	}
	return nil, err
}

// forward implements f.Forward, but leaves the attempt open after the timeout.
func (o *openForwards) forward(ctx context.Context, f *putForwarder, to ring.NodeID, timeout time.Duration) error {
	a := &openForward{putForwarder: *f, done: make(chan struct{})}
	a.request = proto.CloneOf(f.request)
	if f.sessionToken != nil {
		a.sessionToken = f.sessionToken.Clone()
	}
	ctx, a.cancel = context.WithCancel(ctx)
	f.s.workers.Go(func() {
		defer close(a.done)
		a.err = a.Forward(ctx, to, 0, false) // an increment does not declare its retries
	})
	timer := time.NewTimer(timeout + f.s.forwardAllowance(to, f.request))
	defer timer.Stop()
	select {
	case <-a.done:
		a.cancel()
		if f.response = a.response; a.err == nil {
			a.copySessionToken(f.sessionToken)
		}
		return a.err
	case <-timer.C:
		o.attempts = append(o.attempts, a)
		return errStillOpen
	}
}

var errStillOpen = errors.New("the node has not answered yet")

// Classify lets the dispatcher try the next owner after errStillOpen, and return that owner's rejection. An open
// attempt may take effect, but submitClientIncrement accounts for that.
func (f *putForwarder) Classify(err error) coordinator.FailureClass {
	if errors.Is(err, errStillOpen) {
		return coordinator.FailureClass{Retryable: true, TimedOut: true}
	}
	return f.forwarder.Classify(err)
}

func (a *openForward) copySessionToken(to *sessiontoken.Token) {
	if to != nil {
		*to = *a.sessionToken
	}
}

func (o *openForwards) close() {
	for _, a := range o.attempts {
		a.cancel()
		<-a.done
	}
}
