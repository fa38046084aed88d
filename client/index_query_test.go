package client_test

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// rootNumberField is an index field for items whose entire value is a JSON number.
var rootNumberField = client.IndexField{Type: client.IndexNumber}

func buildIndex(t *testing.T, x client.Indexes, name string, fields ...client.IndexField) {
	t.Helper()
	_, err := x.Create(t.Context(), name, fields)
	noError(t, err)
	noError(t, x.Wait(timeoutContext(t), name, nil))
}

// queryIndex returns all matches, in pages of r.Limit items.
func queryIndex(t *testing.T, x client.Indexes, name string, r client.IndexRange) (items []client.Item, _ error) {
	t.Helper()
	for {
		before := len(items)
		for page, err := range x.Query(t.Context(), name, r) {
			if err != nil {
				return nil, err
			}
			items, r.Resume = append(items, page.Items...), page.Resume
		}
		if n := len(items) - before; r.Limit > 0 && n > r.Limit || len(r.Resume) > 0 && n != r.Limit {
			t.Fatalf("got %d items with limit %d and token %x", n, r.Limit, r.Resume)
		}
		if len(r.Resume) == 0 {
			return items, nil
		}
	}
}

// checkIndexMatches queries the index "n". want lists the items as "key=value|sibling".
func checkIndexMatches(t *testing.T, x client.Indexes, want string, equal ...string) {
	t.Helper()
	items, err := queryIndex(t, x, "n", client.IndexRange{Equal: equal, Limit: 1})
	var got []string
	for _, item := range items {
		var values []string
		for _, v := range item.Versions {
			values = append(values, string(v.Value))
		}
		slices.Sort(values)
		got = append(got, string(item.Key.Partition)+"="+strings.Join(values, "|"))
	}
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("the query for %v returned %v, %v; want %s", equal, got, err, want)
	}
}

// fieldSamples includes prefixes, escaped bytes, equal numbers and numbers that float64 rounds.
var fieldSamples = map[client.IndexType][]string{
	client.IndexString: {"", "a", "a\x00", "a\x00b", "a\x01", "ab", `b"<`, "\uffff", "😀"},
	client.IndexNumber: {
		"-1e400", "-10", "-1.55", "-1.5", "-0", "0", "1e-3", "2", "10", "1.0e1", "9007199254740992", "9007199254740993",
	},
	client.IndexBase64: {"", "AA==", "AAA=", "AP8=", "YQ==", "Yf8=", "/w==", "//8="},
}

// indexRow is a JSON object with one field of each type, named after the type.
type indexRow map[client.IndexType]string

func fieldBytes(kind client.IndexType, text string) string {
	if kind != client.IndexBase64 {
		return text
	}
	b, _ := base64.StdEncoding.DecodeString(text) // the samples are valid
	return string(b)
}

func compareFields(kind client.IndexType, a, b string) int {
	if kind != client.IndexNumber {
		return cmp.Compare(fieldBytes(kind, a), fieldBytes(kind, b))
	}
	x, _ := new(big.Rat).SetString(a)
	y, _ := new(big.Rat).SetString(b)
	return x.Cmp(y)
}

// indexOracle is a reference index over fields of the listed types. It compares field values
// directly instead of encoding them.
type indexOracle []client.IndexType

func (o indexOracle) compare(a, b indexRow) (order int) {
	for _, kind := range o {
		order = cmp.Or(order, compareFields(kind, a[kind], b[kind]))
	}
	return order
}

func (o indexOracle) matches(row indexRow, r client.IndexRange) bool {
	for i, want := range r.Equal {
		if compareFields(o[i], row[o[i]], want) != 0 {
			return false
		}
	}
	if len(r.Equal) == len(o) {
		return true
	}
	kind := o[len(r.Equal)]
	inside := func(b *client.IndexBound, side int) bool {
		if b == nil {
			return true
		}
		order := compareFields(kind, row[kind], b.Value)
		return order == side || order == 0 && !b.Exclusive
	}
	return inside(r.From, 1) && inside(r.To, -1) &&
		strings.HasPrefix(fieldBytes(kind, row[kind]), fieldBytes(kind, r.Prefix))
}

func randomField(rng *rand.Rand, kind client.IndexType) string {
	return fieldSamples[kind][rng.IntN(len(fieldSamples[kind]))]
}

func (o indexOracle) randomRange(rng *rand.Rand) client.IndexRange {
	r := client.IndexRange{Reverse: rng.IntN(2) == 0, Limit: []int{0, 2, 9}[rng.IntN(3)]}
	for _, kind := range o {
		if rng.IntN(3) == 0 {
			r.Equal = append(r.Equal, randomField(rng, kind))
			continue
		}
		for _, bound := range []**client.IndexBound{&r.From, &r.To} {
			if rng.IntN(2) == 0 {
				*bound = &client.IndexBound{Value: randomField(rng, kind), Exclusive: rng.IntN(2) == 0}
			}
		}
		if kind != client.IndexNumber && rng.IntN(2) == 0 {
			r.Prefix = randomField(rng, kind)
		}
		break
	}
	return r
}

// check compares the result of a query with rows. Items with equal fields may have any order.
func (o indexOracle) check(t *testing.T, rows map[string]indexRow, r client.IndexRange, items []client.Item) {
	t.Helper()
	var got, want []string
	for key, row := range rows {
		if o.matches(row, r) {
			want = append(want, key)
		}
	}
	for _, item := range items {
		got = append(got, string(item.Key.Partition)+string(item.Key.Sort))
	}
	if r.Reverse {
		slices.Reverse(got)
	}
	slices.Sort(want)
	if !slices.Equal(slices.Sorted(slices.Values(got)), want) ||
		!slices.IsSortedFunc(got, func(a, b string) int { return o.compare(rows[a], rows[b]) }) {
		t.Fatalf("index %v, query %+v from %#v to %#v:\ngot %v\nwant %v in index order", o, r, r.From, r.To, got, want)
	}
}

// writeRandomRows sets and deletes items, and keeps the indexable ones in rows.
func writeRandomRows(t *testing.T, c *client.Client, rng *rand.Rand, rows map[string]indexRow) {
	for range 50 {
		name := fmt.Sprintf("%02d", rng.IntN(70))
		key, row, object := client.NewKey(name[:1], name[1:]), indexRow{}, map[client.IndexType]any{}
		for _, kind := range []client.IndexType{client.IndexString, client.IndexNumber, client.IndexBase64} {
			row[kind] = randomField(rng, kind)
			if object[kind] = row[kind]; kind == client.IndexNumber && rng.IntN(2) == 0 {
				object[kind] = json.Number(row[kind])
			}
		}
		value, err := json.Marshal(object)
		noError(t, err)
		delete(rows, name)
		unindexed := []string{"not JSON", `{"string":"a"}`, `{"string":1,"number":"one","base64":"!"}`}
		switch n := rng.IntN(20); {
		case n < len(unindexed):
			_, err = c.Set(t.Context(), bucket, key, []byte(unindexed[n]))
		case n < 5:
			_, err = c.Delete(t.Context(), bucket, key)
		default:
			rows[name] = row
			_, err = c.Set(t.Context(), bucket, key, value)
		}
		noError(t, err)
	}
}

func TestIndexQueriesMatchOracle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, rng, rows := openClient(t, startCluster(t, 4)), rand.New(rand.NewPCG(1, 2)), map[string]indexRow{}
		x := c.Indexes(bucket)
		for i, o := range []indexOracle{
			{client.IndexNumber},
			{client.IndexBase64, client.IndexString},
			{client.IndexString, client.IndexNumber, client.IndexBase64},
		} {
			var fields []client.IndexField
			for _, kind := range o {
				fields = append(fields, client.IndexField{Pointer: "/" + string(kind), Type: kind})
			}
			writeRandomRows(t, c, rng, rows)
			buildIndex(t, x, fmt.Sprint(i), fields...)
			writeRandomRows(t, c, rng, rows)
			queries, paged := long.Rounds(400), 0
			for range queries {
				r := o.randomRange(rng)
				items, err := queryIndex(t, x, fmt.Sprint(i), r)
				noError(t, err)
				o.check(t, rows, r, items)
				if r.Limit > 0 && len(items) > r.Limit {
					paged++
				}
			}
			if paged < queries/10 {
				t.Errorf("index %v: only %d of %d queries had several pages", o, paged, queries)
			}
		}
	})
}

func TestIndexReturnsEachDistinctSibling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := openClient(t, startCluster(t, 3)), client.NewKey("a", "")
		x := c.Indexes(bucket)
		mustPut(t, c, key, "1")
		buildIndex(t, x, "n", rootNumberField)
		mustPut(t, c, key, "1.0")
		mustPut(t, c, key, "3")
		mustPut(t, c, client.NewKey("b", ""), "2")
		checkIndexMatches(t, x, "a=1|1.0|3 b=2 a=1|1.0|3")
		checkIndexMatches(t, x, "a=1|1.0|3", "1")
		mustPut(t, c, key, "3", client.WithContext(mustGet(t, c, key).Context))
		checkIndexMatches(t, x, "b=2 a=3")
	})
}

// A merge bucket hides the older of two concurrent values until the newer one expires.
func TestIndexFollowsMergedValue(t *testing.T) {
	withDataTypes(t, 3, func(d dataTypeFixture) {
		ctx, x, key := d.Context(), d.c.Indexes("sets"), client.NewKey("a", "field")
		buildIndex(d.T, x, "n", rootNumberField)
		first, err := d.c.Put(ctx, "sets", key, []byte("0"))
		d.must(nil, err)
		d.must(d.c.Put(ctx, "sets", key, []byte("1"), client.WithContext(first.Context)))
		time.Sleep(time.Second)
		d.must(d.c.Put(ctx, "sets", key, []byte("2"), client.WithContext(first.Context), client.TTL(2*time.Second)))
		checkIndexMatches(d.T, x, "a=2")
		checkIndexMatches(d.T, x, "", "1")
		time.Sleep(3 * time.Second)
		checkIndexMatches(d.T, x, "a=1")
		d.must(d.c.Delete(ctx, "sets", key))
		checkIndexMatches(d.T, x, "")

		_, err = d.c.Indexes("counters").Create(ctx, "n", []client.IndexField{rootNumberField})
		if !errors.Is(err, client.ErrInvalidArgument) {
			d.Errorf("indexing a counter bucket returned %v", err)
		}
	})
}

// firstMatches returns, for each item, the first of its elements that r matches in the direction of r.
func (o indexOracle) firstMatches(elements map[string][]indexRow, r client.IndexRange) map[string]indexRow {
	rows := map[string]indexRow{}
	for key, all := range elements {
		matches := slices.DeleteFunc(slices.Clone(all), func(row indexRow) bool { return !o.matches(row, r) })
		switch {
		case len(matches) == 0:
		case r.Reverse:
			rows[key] = slices.MaxFunc(matches, o.compare)
		default:
			rows[key] = slices.MinFunc(matches, o.compare)
		}
	}
	return rows
}

func TestArrayIndexReturnsEachItemOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 3))
		rng := rand.New(rand.NewPCG(1, 2))
		elements := map[string][]indexRow{}
		for i := range 40 {
			key := fmt.Sprint(i % 30) // ten items get siblings
			price := randomField(rng, client.IndexNumber)
			tags := make([]string, rng.IntN(7))
			for j := range tags {
				tags[j] = randomField(rng, client.IndexString)
				elements[key] = append(elements[key], indexRow{client.IndexString: tags[j], client.IndexNumber: price})
			}
			value, err := json.Marshal(map[string]any{"tags": tags, "price": price})
			noError(t, err)
			mustPut(t, c, client.NewKey(key, ""), string(value))
		}
		x := c.Indexes(bucket)
		buildIndex(t, x, "n", client.IndexField{Pointer: "/tags/*"}, client.IndexField{Pointer: "/price", Type: client.IndexNumber})
		o := indexOracle{client.IndexString, client.IndexNumber}
		for range long.Rounds(600) {
			r := o.randomRange(rng)
			items, err := queryIndex(t, x, "n", r)
			noError(t, err)
			o.check(t, o.firstMatches(elements, r), r, items)
		}
	})
}

func TestIndexQueryKeysOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		x := c.Indexes(bucket)
		mustPut(t, c, client.NewKey("a", ""), "1")
		buildIndex(t, x, "n", rootNumberField)
		items, err := queryIndex(t, x, "n", client.IndexRange{KeysOnly: true})
		noError(t, err)
		if len(items) != 1 || len(items[0].Versions[0].Value) > 0 || !items[0].Context.IsZero() {
			t.Errorf("got %+v, want one item without a value or context", items)
		}
	})
}
