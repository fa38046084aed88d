package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Operation names in errors and traces.
const (
	transactOp    = "transaction"
	transactGetOp = "snapshot"
)

const reasonTransactionConflict = "TRANSACTION_CONFLICT"

var (
	// ErrTransactionConflict means that concurrent transactions or writes blocked a call until its
	// deadline.
	ErrTransactionConflict = errors.New("transaction conflict")
	// ErrIdempotencyMismatch means that a different transaction has committed with the same
	// idempotency token or request ID.
	ErrIdempotencyMismatch = errors.New("idempotency token reused")
)

// Transactions reads and writes up to 100 distinct items of linearizable buckets atomically.
// Transactions are strictly serializable, both with each other and with single-item calls. The keys
// and values of one call may total 4 MiB. A Transactions is safe for concurrent use, and cheap to
// create.
type Transactions struct {
	client *Client
	// idempotencyToken is set by WithToken. fingerprint is set by WithFingerprint, and identifies
	// the transaction's content in case the token is reused.
	idempotencyToken, fingerprint []byte
	// ticket is set during an attempt of Update that has a turn among contending transactions.
	ticket []byte
}

// Transactions returns a handle for transactions. It sends no request.
func (c *Client) Transactions() Transactions { return Transactions{client: c} }

// WithToken returns a handle whose transaction has an idempotency token of up to 256 bytes, such as
// an order number. For ten minutes after the commit, the same user can repeat the transaction from
// any process without applying it twice. A rejected transaction does not use up its token. An empty
// token is the same as none.
func (t Transactions) WithToken(token string) Transactions {
	t.idempotencyToken = []byte(token)
	return t
}

// WithFingerprint returns a handle whose transaction has the given fingerprint, of up to 64 bytes.
// When an idempotency token is reused, the node compares fingerprints to check that the transaction
// is the same. If they differ, the call fails with [ErrIdempotencyMismatch]. By default, the
// fingerprint is derived from the actions. Set it explicitly if repeating the same application
// request can produce different actions.
func (t Transactions) WithFingerprint(fingerprint string) Transactions {
	t.fingerprint = []byte(fingerprint)
	return t
}

// Commit describes a transaction that has taken effect.
type Commit struct {
	// RequestID is the ID of the call.
	RequestID RequestID `json:"request_id"`
	// Repeated is true if an earlier request with the same ID or token had committed the transaction.
	Repeated bool `json:"repeated"`

	// numbers is nil without add actions. It is a pointer, so that Commit is comparable.
	numbers *map[uint32]int64
}

// Number returns the value that the [ItemRef.Add] action at the given position produced, also if the
// commit is repeated. ok is false for other actions.
func (c *Commit) Number(action int) (n int64, ok bool) {
	if c.numbers != nil {
		n, ok = (*c.numbers)[uint32(action)]
	}
	return n, ok
}

// Write applies all actions or none. If a condition is not met, the error matches [ErrPrecondition],
// and [FailedAction] returns the action's position. After any error but [ErrOutcomeUnknown], the call
// has no effect.
//
// To resolve an unknown outcome, repeat the call with its [Error.RequestID]. It is also safe to
// repeat the call with the same idempotency token and a new request ID. However, if that repeat is
// rejected, the original call can still commit later.
//
// Supported options: [Timeout], [WithRequestID] and [WithAttempt].
func (t Transactions) Write(ctx context.Context, actions []Action, opts ...CallOption) (*Commit, error) {
	o := (optTimeout | optRequestID | optAttempt).parse(opts)
	if len(actions) == 0 {
		return nil, invalidOptionError(reasonInvalidArgument, "a transaction needs at least one action").withOp(transactOp)
	}
	op := newWriteCall(transactOp, actions[0].item.Bucket, actions[0].item.Key, 0, &o)
	request := &pb.TransactRequest{
		Token: t.idempotencyToken, Fingerprint: t.fingerprint, Again: op.maybeSentBefore(), Ticket: t.ticket,
	}
	// Do not use the short timeout of single-item attempts. A transaction can take longer, because
	// the node retries it after conflicts.
	op.attemptTimeout = 0
	for i, a := range actions {
		action, err := a.proto()
		if err != nil {
			op.optionErr = cmp.Or(op.optionErr, invalidOptionError(err.Reason, "actions[%d]: %s", i, err.Message))
		}
		request.Actions = append(request.Actions, action)
	}
	id, err := t.client.requestIDs.forCall(&o)
	if err != nil {
		return nil, err
	}
	op.requestID, request.RequestId = id, id[:]
	reply, err := t.send(ctx, op, request)
	if err != nil {
		return nil, err
	}
	if !reply.GetCommitted() {
		e := conditionError(transactOp, id, &pb.ChangeResponse{Refused: reply.GetRefused(), Message: reply.GetMessage()})
		e.Metadata = map[string]string{"action": fmt.Sprint(reply.GetRefusedAction())}
		return nil, e
	}
	t.client.clock.observeWrite(&pb.Dot{Hlc: reply.GetHlc()})
	commit := &Commit{RequestID: id, Repeated: reply.GetRepeated()}
	if len(reply.GetNumbers()) > 0 {
		commit.numbers = &reply.Numbers
	}
	return commit, nil
}

func (t Transactions) send(
	ctx context.Context, op callSpec, request *pb.TransactRequest,
) (*pb.TransactResponse, error) {
	return invoke(ctx, t.client, op,
		func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.TransactResponse, error) {
			return e.transactions.Transact(ctx, declareRetry(ctx, request), opts...)
		})
}

// FailedAction returns the position of the action that caused a transaction to be rejected. ok is
// false if err is not such a rejection.
func FailedAction(err error) (position int, ok bool) {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return 0, false
	}
	position, err = strconv.Atoi(e.Metadata["action"])
	return position, err == nil
}

// Committed reports whether a transaction with t's idempotency token (see [Transactions.WithToken])
// has committed in the last ten minutes. If such a transaction is in progress, Committed waits for
// its outcome. A false result is not final, because a delayed request can still arrive and commit.
//
// Supported options: [Timeout].
func (t Transactions) Committed(ctx context.Context, opts ...CallOption) (bool, error) {
	o := optTimeout.parse(opts)
	if len(t.idempotencyToken) == 0 {
		o.optionErr = invalidOptionError(reasonInvalidArgument, "an idempotency token is required")
	}
	op := callSpec{opName: transactOp, timeout: o.timeout, optionErr: o.validateRead()}
	reply, err := t.send(ctx, op, &pb.TransactRequest{Token: t.idempotencyToken, Fingerprint: t.fingerprint})
	return reply.GetCommitted(), err
}

// Get reads items as of one instant, and returns the results in the same order. It takes no locks, so
// it fails with [ErrTransactionConflict] if the items never stop changing.
//
// Supported options: [Timeout].
func (t Transactions) Get(ctx context.Context, items []ItemRef, opts ...CallOption) ([]*Result, error) {
	results, _, err := t.readSnapshot(ctx, new(pb.TransactGetRequest), items, opts...)
	return results, err
}

// readSnapshot adds items to request and sends it.
func (t Transactions) readSnapshot(
	ctx context.Context, request *pb.TransactGetRequest, items []ItemRef, opts ...CallOption,
) (_ []*Result, ticket []byte, _ error) {
	o := optTimeout.parse(opts)
	op := callSpec{opName: transactGetOp, timeout: o.timeout, optionErr: o.validateRead()}
	for _, item := range items {
		request.Items = append(request.Items, &pb.TransactItem{Bucket: item.Bucket, Key: item.Key.proto()})
		op.target = routeTarget{bucket: item.Bucket, partitionKey: item.Key.Partition}
	}
	reply, err := invoke(ctx, t.client, op,
		func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.TransactGetResponse, error) {
			return e.transactions.TransactGet(ctx, request, opts...)
		})
	if err != nil {
		return nil, nil, err
	}
	if len(reply.GetItems()) != len(items) {
		return nil, nil, &Error{Op: transactGetOp, Code: codes.Internal, Message: "the node returned the wrong number of items"}
	}
	results := make([]*Result, len(items))
	for i, item := range reply.GetItems() {
		results[i] = resultFromProto(item)
	}
	return results, reply.GetTicket(), nil
}
