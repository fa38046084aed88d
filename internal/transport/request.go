package transport

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/bufpool"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
)

// Request is an incoming request from a peer. The handler must answer it with Reply or Fail.
type Request struct {
	// Message is the decoded request. Its body is non-nil, and the handler owns it.
	Message *peerpb.PeerRequest

	buffer    *bufpool.Buffer // holds the byte slices of Message; may be nil
	deadline  time.Time       // the caller's deadline, on the local monotonic clock
	responder *responder
	size      int // bytes counted against Limits.ServerBytes

	mu      sync.Mutex
	ctx     *workers.LazyContext // allocated by the first call to Context
	replied bool

	reply peerpb.PeerReply
}

// Context returns a context that is done when the deadline passes, the request is answered, the
// stream breaks or the server closes. The context and its timer are allocated lazily.
func (r *Request) Context() context.Context {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx == nil {
		r.ctx = workers.NewLazyContext(r.responder.ctx, r.deadline)
		if r.replied {
			r.ctx.Cancel()
		}
	}
	return r.ctx
}

// ReleaseBody recycles the memory of the request's body. Nothing may refer to the body's byte slices any
// longer. Calling it is optional.
func (r *Request) ReleaseBody() {
	r.buffer.Release()
	r.buffer = nil
}

// Reply answers the request and never blocks. Every request must be answered, because it holds an
// in-flight slot until then. Reply may be called from any goroutine, even after the Handler has
// returned; only the first call has an effect. Only reply.Error and reply.Body are used, and they
// must not be modified afterwards. The reply is dropped if the deadline has passed or the stream
// has broken.
func (r *Request) Reply(reply *peerpb.PeerReply) {
	r.mu.Lock()
	if r.replied {
		r.mu.Unlock()
		return
	}
	r.replied = true
	if r.ctx != nil {
		r.ctx.Cancel()
	}
	r.mu.Unlock()
	r.reply.Id = r.Message.Id
	r.reply.Error = reply.GetError()
	r.reply.Body = reply.GetBody()
	r.responder.sendReply(r)
}

// Fail answers the request with an error.
func (r *Request) Fail(err *peerpb.PeerError) { r.Reply(&peerpb.PeerReply{Error: err}) }
