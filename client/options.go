package client

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Defaults of a Client.
const (
	// DefaultTimeout is the time limit of a call that has neither a deadline nor a Timeout option.
	DefaultTimeout = 10 * time.Second
	// DefaultRefresh is how often the Client fetches the ring again. It also does so when a call fails.
	DefaultRefresh = 10 * time.Second
	// DefaultTries is the maximum number of tries of one call, including the first.
	DefaultTries = 6
)

// Option is an option for Open.
type Option func(*options)

type options struct {
	timeout time.Duration
	refresh time.Duration
	tries   int
	// hedgeShare is the share of gets that may be sent twice.
	hedgeShare float64
	dial       func(ctx context.Context, addr string) (net.Conn, error)
	tls        *tls.Config // nil: plaintext
	credential *credential // nil: the certificate says who the client is, if anything does
	rand       io.Reader
	// datacenter is where the client is.
	datacenter string
	// resolvers are those of buckets.
	resolvers map[string]Resolver
	tracer    Tracer
}

func defaultOptions() options {
	var dialer net.Dialer
	return options{
		timeout: DefaultTimeout,
		refresh: DefaultRefresh,
		tries:   DefaultTries,

		hedgeShare: DefaultHedgeShare,

		rand: rand.Reader,
		dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", addr)
		},
	}
}

// WithTLS encrypts connections. LoadTLS reads what starling cert client has made. If config is nil, connections are plaintext.
func WithTLS(config *tls.Config) Option { return func(o *options) { o.tls = config } }

// DialWith sets the function that opens connections. addr is "host:port". If it is nil, the client opens them as without the option.
func DialWith(dial func(ctx context.Context, addr string) (net.Conn, error)) Option {
	return func(o *options) {
		if dial != nil { // gRPC would go through the proxy of the environment
			o.dial = dial
		}
	}
}

// DefaultCallTimeout replaces DefaultTimeout. It must be positive.
func DefaultCallTimeout(d time.Duration) Option {
	return func(o *options) { o.timeout = d }
}

// RefreshEvery replaces DefaultRefresh. It must be positive.
func RefreshEvery(d time.Duration) Option {
	return func(o *options) { o.refresh = d }
}

// MaxTries replaces DefaultTries. 1 means that calls are never retried.
func MaxTries(n int) Option {
	return func(o *options) { o.tries = max(n, 1) }
}

// InDatacenter sets the datacenter of the client. The Client then prefers the nodes of that datacenter, and the levels LocalOne and
// LocalQuorum are about it: nodes in other datacenters reject calls with these levels. Without this option these levels are about
// the datacenter of the node that takes the call.
func InDatacenter(name string) Option {
	return func(o *options) { o.datacenter = name }
}

// RandomFrom replaces crypto/rand as the source of random bits for request ids. The new source must be safe for concurrent
// use.
func RandomFrom(r io.Reader) Option {
	return func(o *options) { o.rand = r }
}

// CallOption is an option for one call. A call either honors an option, or fails with
// ErrInvalidArgument before it sends anything. Each call lists the options that it supports. R and W
// given together are accepted wherever Consistency is.
type CallOption func(*callOptions)

type callOptions struct {
	r, w       Level
	mode       Mode
	durability Durability
	ttl        *pb.TimeToLive
	timeout    time.Duration
	context    Context
	requestID  RequestID
	condition  *pb.Condition
	fence      uint64
	explain    bool
	local      bool
	usage      bool
	lags       bool
	// resolver counts if it is set, nil too.
	resolver    Resolver
	resolverSet bool
	// validated is set if an enclosing call has checked that it supports the options.
	validated bool
	// refused is the error of any call with these options.
	refused *Error
}

// newCallOptions applies options without checking them. Calls use optionSet.parse.
func newCallOptions(opts []CallOption) callOptions {
	var o callOptions
	o.apply(opts)
	return o
}

func (o *callOptions) apply(opts []CallOption) {
	for i, opt := range opts {
		if opt == nil {
			o.refused = refuse(reasonInvalidArgument, "option %d of %d of the call is nil: leave it out", i+1, len(opts))
			continue
		}
		opt(o)
	}
}

// R is the level of a read.
func R(l Level) CallOption { return func(o *callOptions) { o.r = l } }

// W is the level of a write.
func W(l Level) CallOption { return func(o *callOptions) { o.w = l } }

// Consistency is the level of a read or a write.
func Consistency(l Level) CallOption { return func(o *callOptions) { o.r, o.w = l, l } }

// Sloppy lets fallbacks stand in for owners that can't be reached. It is the default.
func Sloppy() CallOption { return func(o *callOptions) { o.mode = ModeSloppy } }

// Strict counts owners only.
func Strict() CallOption { return func(o *callOptions) { o.mode = ModeStrict } }

// WithDurability says when a replica may acknowledge the write.
func WithDurability(d Durability) CallOption { return func(o *callOptions) { o.durability = d } }

// TTL is the time after which the value of a put expires, counted from the time that the cluster gives to the write. From then on
// reads treat the value as absent; the clock of the node that coordinates a read decides. TTL overrides the default of the bucket.
// It must be at least a millisecond, is rounded up to whole milliseconds, and can be at most 36,500 days. Other values, zero
// included, are rejected with ErrInvalidArgument.
//
// A new value does not inherit the TTL of the value that it replaces, unless the write has KeepTTL.
func TTL(d time.Duration) CallOption {
	return func(o *callOptions) { o.ttl = o.withTTL(timeToLive(d)) }
}

// NoTTL makes a put whose value never expires, even if the bucket has a default TTL.
func NoTTL() CallOption {
	return func(o *callOptions) { o.ttl = o.withTTL(noTimeToLive()) }
}

// Timeout is the time limit of the call, for all its tries together. The deadline of its context applies, too. For a query or a
// scan it is the time limit of each page. A duration that is not positive selects the default.
func Timeout(d time.Duration) CallOption { return func(o *callOptions) { o.timeout = d } }

// WithContext makes a put or a delete replace the versions that were there for the read that returned c.
func WithContext(c Context) CallOption { return func(o *callOptions) { o.context = c } }

// WithRequestID sets the request id of a put or a delete. Use the id of an earlier call to repeat that call. Client.NewRequestID
// returns new ids.
func WithRequestID(id RequestID) CallOption { return func(o *callOptions) { o.requestID = id } }

// WithExplain adds a trace of the call to its result.
func WithExplain() CallOption { return func(o *callOptions) { o.explain = true } }

// LocalOnly makes Status and Hints return only what the answering node knows without asking other nodes.
func LocalOnly() CallOption { return func(o *callOptions) { o.local = true } }

// WithUsage makes ListBuckets also return about how much data the buckets have.
func WithUsage() CallOption { return func(o *callOptions) { o.usage = true } }

// PartitionLags makes Status also return the lag of each partition of the answering node.
func PartitionLags() CallOption { return func(o *callOptions) { o.lags = true } }

// write is the call's part of a write, sent from a datacenter.
func (o *callOptions) write(from string) *pb.WriteOptions {
	return &pb.WriteOptions{
		W: o.w.proto(), Mode: o.mode.proto(), Durability: o.durability.proto(), Explain: o.explain, Datacenter: from,
		R: o.r.proto(),
	}
}

func (o *callOptions) read(from string) *pb.ReadOptions {
	return &pb.ReadOptions{R: o.r.proto(), Mode: o.mode.proto(), Explain: o.explain, Datacenter: from}
}
