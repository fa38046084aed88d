//go:build unix

package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/starling-db/starling/test/proctest"
)

// TestLinearizable checks that reads and writes stay linearizable while each node is killed twice,
// and finally two nodes at once.
func TestLinearizable(t *testing.T) {
	const clients, callsPerPhase = 9, 400
	c := startCluster(t)
	createTable(t, c.db, "counters")
	h := &history{db: c.db, byKey: map[string][]porcupine.Operation{}}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for id := range clients {
		running.Go(func() { h.runClient(ctx, t, id) })
	}
	await := func(counter *atomic.Int64, n int64) {
		n += counter.Load()
		c.Within(proctest.WaitTimeout, "more calls", func() bool { return counter.Load() >= n })
	}
	await(&h.numCompleted, callsPerPhase)
	for _, nodes := range [][]int{{0}, {1}, {2}, {0}, {1}, {2}, {0, 1}} {
		c.Kill9(nodes...)
		if len(nodes) == 1 {
			await(&h.numCompleted, callsPerPhase)
		} else {
			await(&h.numFailed, 4*clients)
		}
		c.Restart(nodes...)
		c.WaitReady()
		await(&h.numCompleted, callsPerPhase)
	}
	cancel()
	running.Wait()

	t.Logf("%d calls completed and %d failed, including %d writes with an unknown outcome",
		h.numCompleted.Load(), h.numFailed.Load(), h.numUnknown.Load())
	for key, ops := range h.byKey {
		result := porcupine.CheckOperationsTimeout(registerModel, ops, proctest.WaitTimeout)
		if result != porcupine.Ok {
			t.Errorf("the check of key %s returned %s: %+v", key, result, ops)
		}
	}
}

// registerCall is a call on an integer register, and its result. An absent item has the value 0.
type registerCall struct {
	kind           string // get, add, put or cas (compare-and-set)
	expected       int    // for cas
	value          int    // for put and cas
	observed       int    // the value before the call, except for put
	outcomeUnknown bool   // the call may or may not have taken effect
}

var registerModel = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		value, call := state.(int), input.(registerCall)
		legal := call.outcomeUnknown || call.kind == "put" || call.observed == value
		switch {
		case call.kind == "add":
			value++
		case call.kind == "put", call.kind == "cas" && value == call.expected:
			value = call.value
		}
		return legal, value
	},
}

// history records the calls of concurrent clients.
type history struct {
	db                                  *dynamodb.Client
	clock                               atomic.Int64 // orders the starts and ends of calls
	numCompleted, numFailed, numUnknown atomic.Int64

	mu    sync.Mutex
	byKey map[string][]porcupine.Operation
}

func (h *history) runClient(ctx context.Context, t *testing.T, id int) {
	random, last := rand.New(rand.NewPCG(1, uint64(id))), 0
	kinds := []string{"get", "get", "add", "add", "add", "add", "cas", "cas", "put"}
	for ctx.Err() == nil {
		// The clients regularly move to a new key, because the cost of checking a key grows
		// exponentially with its unknown outcomes.
		key, start := fmt.Sprint(h.numCompleted.Load()/150+h.numUnknown.Load()/8), h.clock.Add(1)
		call := registerCall{kind: kinds[random.IntN(len(kinds))], expected: last, value: int(start) * 1000}
		err := call.send(t.Context(), h.db, key)
		if err == nil {
			last = call.observed
			h.numCompleted.Add(1)
			h.record(key, porcupine.Operation{Input: call, Call: start, Return: h.clock.Add(1)})
			continue
		}
		h.numFailed.Add(1)
		if httpStatus(err) == http.StatusBadRequest && checkResult(nil, err, "ThrottlingException") != nil {
			t.Errorf("%s failed with an error that SDKs do not retry: %v", call.kind, err)
			return
		}
		if call.outcomeUnknown = call.kind != "get" && !hadNoEffect(err); call.outcomeUnknown {
			h.numUnknown.Add(1)
			h.record(key, porcupine.Operation{Input: call, Call: start, Return: math.MaxInt64})
		}
	}
}

func (h *history) record(key string, op porcupine.Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.byKey[key] = append(h.byKey[key], op)
}

// send makes the call and sets observed. A failed condition is a result, not an error.
func (c *registerCall) send(ctx context.Context, db *dynamodb.Client, key string) error {
	put := &dynamodb.PutItemInput{
		TableName: new("counters"), Item: item{"pk": stringAttr(key), "n": numberAttr(c.value)},
	}
	switch c.kind {
	case "get":
		out, err := db.GetItem(ctx, &dynamodb.GetItemInput{TableName: put.TableName, Key: item{"pk": stringAttr(key)}})
		if err == nil {
			c.observed = intValue(out.Item["n"])
		}
		return err
	case "add":
		n, err := increment(ctx, db, key)
		c.observed = n - 1
		return err
	case "cas":
		put.ConditionExpression = new("attribute_not_exists(n)")
		if c.observed = c.expected; c.expected != 0 {
			put.ConditionExpression, put.ExpressionAttributeValues = new("n = :n"), item{":n": numberAttr(c.expected)}
		}
		put.ReturnValuesOnConditionCheckFailure = types.ReturnValuesOnConditionCheckFailureAllOld
	}
	_, err := db.PutItem(ctx, put)
	if failed, ok := errors.AsType[*types.ConditionalCheckFailedException](err); ok {
		c.observed = intValue(failed.Item["n"])
		return nil
	}
	return err
}

// TestRegisterModel checks that an increment with an unknown outcome may count at most once.
func TestRegisterModel(t *testing.T) {
	for observed, want := range []bool{true, true, false} {
		checkEqual(t, fmt.Sprint("reading ", observed), porcupine.CheckOperations(registerModel, []porcupine.Operation{
			{Input: registerCall{kind: "add", outcomeUnknown: true}, Call: 1, Return: math.MaxInt64},
			{Input: registerCall{kind: "get", observed: observed}, Call: 2, Return: 3},
		}), want)
	}
}
