package client

import (
	"bytes"
	"cmp"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ItemRef identifies an item in a transaction. Its methods build actions for [Transactions.Write].
// Every action supports [WithFence] and one condition, such as [IfAbsent] or [WithContext].
type ItemRef struct {
	// Bucket is the name of a linearizable bucket.
	Bucket string
	// Key is the item's key.
	Key Key
}

func (r ItemRef) equal(o ItemRef) bool {
	return r.Bucket == o.Bucket && bytes.Equal(r.Key.Partition, o.Key.Partition) && bytes.Equal(r.Key.Sort, o.Key.Sort)
}

// Action is a transaction's condition on one item, its write to the item, or both.
type Action struct {
	item  ItemRef
	write *pb.TransactAction // only its Write field is set; nil if the action is just a condition
	opts  callOptions
}

const actionOptions = optCondition | optCausalContext | optFencingToken

// Put returns an action that sets the item's value. It also supports [TTL], [NoTTL] and [KeepTTL].
// value must not be modified until the transaction returns.
func (r ItemRef) Put(value []byte, opts ...CallOption) Action {
	return Action{r, &pb.TransactAction{Write: &pb.TransactAction_Put{Put: value}}, (actionOptions | optTTL).parse(opts)}
}

// Add returns an action that adds n to the item's integer value, as [Client.Add] does. It supports
// the options of [ItemRef.Put].
func (r ItemRef) Add(n int64, opts ...CallOption) Action {
	return Action{r, &pb.TransactAction{Write: &pb.TransactAction_Add{Add: n}}, (actionOptions | optTTL).parse(opts)}
}

// Touch returns an action that changes the TTL of an existing item to the one given by [TTL] or
// [NoTTL], or else to the bucket's default.
func (r ItemRef) Touch(opts ...CallOption) Action {
	return Action{r, &pb.TransactAction{Write: &pb.TransactAction_Touch{Touch: true}}, (actionOptions | optTTL).parse(opts)}
}

// Delete returns an action that deletes the item.
func (r ItemRef) Delete(opts ...CallOption) Action {
	return Action{r, &pb.TransactAction{Write: &pb.TransactAction_Delete{Delete: true}}, actionOptions.parse(opts)}
}

// Check returns an action that only requires a condition to hold.
func (r ItemRef) Check(opts ...CallOption) Action { return Action{r, nil, actionOptions.parse(opts)} }

func (a *Action) proto() (*pb.TransactAction, *Error) {
	condition, err := a.opts.effectiveCondition()
	return &pb.TransactAction{
		Bucket: a.item.Bucket, Key: a.item.Key.proto(), Write: a.write.GetWrite(), Condition: condition,
		Ttl: a.opts.ttl, Fence: a.opts.fencingToken,
	}, cmp.Or(a.opts.optionErr, err, validateTTL(a.opts.ttl))
}
