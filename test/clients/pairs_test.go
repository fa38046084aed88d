//go:build unix

package clients

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/test/long"
)

// pairsThatFailed lists the kinds of call that have ever failed under each condition.
var pairsThatFailed = map[string][]string{
	"slow node":                    {"full counter", "held lease"},
	"slow node without discovery":  {"lease"},
	"dead nodes without discovery": {"batch"},
	"burst":                        {"wait"},
}

// TestPairs runs every kind of call under every condition, with every client.
func TestPairs(t *testing.T) {
	long.Test(t)
	runPairs(t, func(condition, kind) bool { return true })
}

// TestPairsThatFailed is the part of TestPairs that CI runs.
func TestPairsThatFailed(t *testing.T) {
	long.Test(t)
	runPairs(t, func(c condition, k kind) bool { return slices.Contains(pairsThatFailed[c.name], k.name) })
}

// maxRounds limits how often a cell repeats its calls until the condition has affected one.
const maxRounds = 20

// cell is one kind of call under one condition, with one client library.
type cell struct {
	user // with the client of the current round
	*table
	kind      kind
	condition condition
	steps     chan func()
	ended     chan struct{}
	isDone    bool

	// These fields belong to the current round.
	link    *link // nil with discovery
	keys    []key // one for each call
	calls   []*call
	warmUp  int           // the number of attempts that preceded the calls
	before  int64         // the value of the counter
	held    []*lease.Info // the holders before the release
	starved error         // set if the machine was too slow for the round to count
}

// recordedAttempt is an entry of the result of the operation "attempts".
type recordedAttempt struct {
	Address, Reason string
	Ms              int64
	Waiting         bool // it is the first attempt of a call, and is still open
}

func runPairs(t *testing.T, selected func(condition, kind) bool) {
	shared := startTable(t)
	var drivers []*driver
	for _, library := range allClients() {
		drivers = append(drivers, startDriver(t, root, library))
	}
	for _, cond := range conditions {
		t.Run(cond.name, func(t *testing.T) {
			tab, kinds := shared, slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return !selected(cond, k) })
			if cond.hasQuota && len(kinds) > 0 {
				tab = startTLSTable(t)
			}
			var cells []*cell
			for _, k := range kinds {
				for _, d := range drivers {
					// The Go client cannot turn discovery off. In a burst, the balancer serves only to hold replies.
					if d.library != goLibrary || !cond.isBalanced || cond.isBurst {
						cells = append(cells, &cell{user: user{driver: d}, table: tab, kind: k, condition: cond})
					}
				}
			}
			for group := range slices.Chunk(cells, cmp.Or(cond.kindsAtOnce, len(kinds), 1)*len(drivers)) {
				tab.runCells(t, cond, group)
			}
		})
	}
}

// runCells takes the cells through the same steps together, because a fault of the cluster affects them all.
func (tab *table) runCells(t *testing.T, cond condition, cells []*cell) {
	for _, c := range cells {
		c.begin(t)
		defer c.end()
	}
	each := func(step func(*cell)) {
		var running sync.WaitGroup
		for _, c := range cells {
			running.Go(func() { c.run(step) })
		}
		running.Wait()
	}
	each(func(*cell) {}) // the cells that -run does not select have ended after this
	for round := 0; slices.ContainsFunc(cells, (*cell).isRunning); round++ {
		tab.beginRound(t, round, slices.ContainsFunc(cells, func(c *cell) bool { return c.isRunning() && c.kind.isFull }))
		each((*cell).prepare)
		cond.fault(tab, t, func() { each((*cell).startCalls) }, func() { each((*cell).finishCalls) })
		each(func(c *cell) {
			err := c.starved
			if err == nil {
				c.kind.check(c)
				err = c.checkCondition()
			}
			c.do("close", nil)
			switch {
			case err == nil || c.Failed():
				c.isDone = true
			case round+1 == maxRounds:
				c.Fatalf("the condition did not apply in %d rounds: %v", maxRounds, err)
			}
		})
	}
}

// begin starts the cell's subtest, whose goroutine runs all steps so that they can end the subtest.
func (c *cell) begin(t *testing.T) {
	c.steps, c.ended = make(chan func()), make(chan struct{})
	go func() {
		defer close(c.ended)
		t.Run(c.kind.name+"/"+c.driver.library, func(t *testing.T) {
			for c.T = t; !c.isDone; {
				(<-c.steps)()
			}
		})
	}()
}

func (c *cell) end() { c.run(func(c *cell) { c.isDone = true }) }

func (c *cell) isRunning() bool {
	select {
	case <-c.ended:
		return false
	default:
		return true
	}
}

// run returns when the step or the subtest has ended.
func (c *cell) run(step func(*cell)) {
	done := make(chan struct{})
	select {
	case c.steps <- func() {
		if step(c); !c.isDone {
			close(done)
		}
	}:
	case <-c.ended:
	}
	select {
	case <-done:
	case <-c.ended:
	}
}

// prepare opens a client that has used its addresses, and writes the items that the calls need.
func (c *cell) prepare() {
	c.link, c.keys, c.calls, c.starved = nil, nil, nil, nil
	for range c.condition.calls {
		c.keys = append(c.keys, newKey(uniqueName()+".", ""))
	}
	options, addresses := fields{"record": true}, c.addressesOf(c.driver)
	if c.condition.isBalanced {
		options["discover"] = false
		c.link = startLink(c.T, addresses[c.condition.firstBackend:]...)
		addresses = []string{c.link.address()}
	}
	scheme := "http://"
	if c.condition.hasQuota {
		scheme = "https://"
		options["ca"], options["token_file"] = c.newLimitedUser(c.T)
	}
	var urls []string
	for _, address := range addresses {
		urls = append(urls, scheme+address)
	}
	c.user = c.driver.open(c.T, options, urls...).in(c.kind.bucket)
	c.concurrently(c.Size(), "get", func(int) fields { return fields{"key": newKey(uniqueName(), "")} })
	if c.kind.prepare != nil {
		c.kind.prepare(c)
	}
}

// attempts returns the attempts of the round's calls.
func (c *cell) attempts() []recordedAttempt {
	return result[[]recordedAttempt](c.user, "attempts", nil)[c.warmUp:]
}

func (c *cell) countAttempts(matches func(recordedAttempt) bool) int {
	return len(slices.DeleteFunc(c.attempts(), func(a recordedAttempt) bool { return !matches(a) }))
}

// awaitWaiting returns when n calls wait for the reply to their first attempt.
func (c *cell) awaitWaiting(n int) {
	eventually(c.T, func() error {
		return atLeast("calls that wait for a node", c.countAttempts(func(a recordedAttempt) bool { return a.Waiting }), n)
	})
}

func (c *cell) startCalls() {
	if c.condition.hasQuota { // uses up the allowance, because a client may combine the calls into few requests
		c.concurrently(4, "get", func(int) fields { return fields{"key": newKey(uniqueName(), "")} })
	}
	c.warmUp = len(result[[]recordedAttempt](c.user, "attempts", nil))
	if c.condition.isBurst {
		// The link holds the replies until the calls have filled the client's queue.
		c.link.inject(linkFaults{holdsReplies: true})
		defer c.link.inject(linkFaults{})
		defer c.awaitWaiting(maxCallsInFlight)
	}
	for _, k := range c.keys {
		c.calls = append(c.calls, c.kind.start(c, k))
	}
	eventually(c.T, func() error { return atLeast("attempts", len(c.attempts()), 1) })
}

// finishCalls checks that each call ends as the policy requires. No condition loses a reply or lasts until a call's
// deadline, so a call has the result that it would have in a healthy cluster.
func (c *cell) finishCalls() {
	if c.kind.finish != nil {
		c.kind.finish(c)
	}
	if c.kind.isEndless {
		return
	}
	failures := make(map[string]int)
	for _, each := range c.calls {
		switch err := each.wait().Error; {
		case err == nil && c.kind.rejection != "":
			failures["success"]++
		case err != nil && (err.Reason != c.kind.rejection || err.Outcome != "rejected"):
			if failures[err.Reason+" "+err.Outcome]++; failures[err.Reason+" "+err.Outcome] == 1 {
				c.Logf("%s, %s: %.500s", c.kind.name, c.driver.library, err.Message)
			}
		}
	}
	// After five seconds of silence, the policy closes a call's second attempt, whose outcome is then unknown.
	wasClosedLate := func(a recordedAttempt) bool { return a.Reason == "ABANDONED" && a.Ms >= 3000 }
	switch {
	case len(failures) == 0:
	case len(failures) == 1 && failures["OUTCOME_UNKNOWN unknown"] > 0 && c.countAttempts(wasClosedLate) > 0:
		c.starved = fmt.Errorf("attempts were silent for much longer than the condition explains: %v", failures)
		c.Log(c.starved)
	default:
		c.Errorf("%s: wrong results of %d calls: %v", c.Name(), len(c.calls), failures)
		c.Logf("attempts: %.2000s", fmt.Sprint(c.attempts()))
	}
}

// checkCondition returns an error unless the round's attempts show the condition.
func (c *cell) checkCondition() error {
	if c.kind.isFull && c.countAttempts(failedWith("TOO_MANY_SIBLINGS")) == 0 {
		return errors.New("the counter is not full")
	}
	if c.link != nil && c.driver.library != goLibrary {
		isDirect := func(a recordedAttempt) bool { return !a.isAt(c.link.address()) }
		c.equal("attempts that bypassed the balancer", c.countAttempts(isDirect), 0)
	}
	if c.condition.applied == nil {
		return nil
	}
	return c.condition.applied(c)
}
