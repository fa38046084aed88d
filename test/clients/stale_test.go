//go:build unix

package clients

import (
	"fmt"
	"maps"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestOneOwner kills two nodes of five, and uses keys that both of them own.
func TestOneOwner(t *testing.T) {
	long.Test(t)
	c := startNodes(t, 5)
	dead := c.ownersOf(t, "default", "k")[1:]
	var alive []string
	for i, api := range c.apis {
		if i != dead[0] && i != dead[1] {
			alive = append(alive, "http://"+api)
		}
	}
	var outages []outage
	for library := range driverCommands {
		u := startDriver(t, root, library).open(t, fields{"discover": false}, alive...)
		outages = append(outages, outage{
			items: c.newOrphan(u, "siblings", dead), cart: c.newOrphan(u, "merge", dead), sum: c.newOrphan(u, "counter", dead),
		})
		outages[len(outages)-1].prepare()
	}
	c.Kill9(dead...)
	for _, o := range outages {
		o.checkStaleGets()
		o.checkDeletes()
	}
}

// ownersOf returns the indexes of the nodes that own a partition key.
func (c *cluster) ownersOf(t *testing.T, bucket, partition string) (owners []int) {
	at, err := c.reference.Locate(t.Context(), bucket, []byte(partition))
	must(t, err)
	for _, p := range at.Preference {
		for i := range c.Size() {
			if p.Owner && c.Node(i).Name == p.Name {
				owners = append(owners, i)
			}
		}
	}
	return owners
}

// orphan is a partition key that loses two of its owners.
type orphan struct {
	user
	partition string
}

func (c *cluster) newOrphan(u user, conflict string, dead []int) orphan {
	u = u.inNewBucket(conflict)
	return orphan{u, c.orphanedKey(u.T, u.bucket, dead)}
}

// orphanedKey returns a new partition key whose second and third owners are the two dead nodes.
func (c *cluster) orphanedKey(t *testing.T, bucket string, dead []int) string {
	for {
		name := uniqueName()
		if owners := c.ownersOf(t, bucket, name); owners[1] == dead[0] && owners[2] == dead[1] {
			return name
		}
	}
}

// at returns the arguments that address an item, an element or a field in any call.
func (o orphan) at(op, name string, options fields) fields {
	arguments := fields{"options": options, "value": []byte("old"), "delta": "5", "add": "b"}
	switch k := newKey(o.partition, name); op {
	case "get_many", "delete_many":
		arguments["keys"] = []key{k}
	case "delete_range", "query", "set_has", "set_remove", "map_set", "map_get", "map_remove", "map_list":
		maps.Copy(arguments, fields{"partition": k[0], "name": name})
	default:
		arguments["key"] = k
	}
	return arguments
}

// wantReports makes a call with a callback for stale results, and checks its result and how often the callback ran.
func (o orphan) wantReports(op, name, want string, reports int) {
	o.Helper()
	call := o.start(op, o.at(op, name, fields{"on_stale": true}))
	if reply := call.wait(); reply.Error != nil || want != "" && string(reply.Result) != want ||
		len(call.eventsSoFar()) != reports {
		o.Errorf("%s, %s: got %s (%+v) and %d reports, want %s and %d", o.driver.library, op, reply.Result, reply.Error,
			len(call.eventsSoFar()), want, reports)
	}
}

// outage holds one library's data.
type outage struct{ items, cart, sum orphan }

func (o outage) prepare() {
	all := fields{"w": "all"}
	for _, name := range []string{"single", "batch", "range"} {
		o.items.do("set", o.items.at("set", name, all))
		o.cart.do("map_set", o.cart.at("map_set", name, all))
	}
	o.items.do("update", o.items.at("update", "list", all))
	o.sum.do("counter_add", o.sum.at("counter_add", "", all))
	o.items.equal("the mark of a healthy get", o.items.get(newKey(o.items.partition, "single")).Stale, false)
	o.cart.wantReports("set_has", "single", "true", 0)
	o.sum.wantReports("counter_get", "", `"5"`, 0)
}

func (o outage) checkStaleGets() {
	items := result[[]item](o.items.user, "get_many", o.items.at("get_many", "single", nil))
	for _, got := range append(items, o.items.get(newKey(o.items.partition, "single"))) {
		o.items.equal(o.items.driver.library+": the values and the mark", fmt.Sprint(got.texts(), got.Stale), "[old] true")
	}
	o.items.wantReports("update", "list", "", 1)
	o.cart.wantReports("set_has", "single", "true", 1)
	o.cart.wantReports("map_get", "single", `"b2xk"`, 1)
}

func (o outage) checkDeletes() {
	one := fields{"r": "one"}
	steps := []struct {
		orphan
		op, name string
	}{
		{o.items, "get", "missing"}, {o.items, "query", ""}, {o.cart, "map_list", ""}, {o.sum, "counter_get", ""},
		{o.items, "delete", "single"}, {o.items, "delete_many", "batch"}, {o.items, "delete_range", ""},
		{o.cart, "map_remove", "single"}, {o.cart, "set_remove", "batch"}, {o.sum, "counter_reset", ""},
	}
	var calls []*call // the libraries try several nodes, so these run at once
	for _, s := range steps {
		calls = append(calls, s.start(s.op, s.at(s.op, s.name, fields{"timeout_ms": 4000})))
	}
	for i, s := range steps {
		if err := calls[i].wait().Error; err == nil || err.Reason == "" {
			s.Errorf("%s, %s: got %+v, want an error of the library", s.driver.library, s.op, err)
		}
	}
	wantItems := func(of orphan, want int) {
		of.Helper()
		of.equal(of.driver.library+": the items", len(result[[]item](of.user, "query", of.at("query", "", one))), want)
	}
	wantItems(o.items, 4)
	wantItems(o.cart, 3)
	for _, s := range steps {
		s.do(s.op, s.at(s.op, s.name, one))
	}
	wantItems(o.items, 0)
	wantItems(o.cart, 1)
	o.sum.equal("the counter", result[string](o.sum.user, "counter_get", o.sum.at("counter_get", "", one)), "0")
}
