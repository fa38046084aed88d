package dynamodb

import (
	"encoding/base64"
	"errors"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/expr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// keyRange is the range of keys that a Query selects. equalityValues holds the exact values of the
// leading key attributes. from, to and prefix restrict the next key attribute, and are nil if
// unused.
type keyRange struct {
	equalityValues   []attr.Value
	from, to, prefix *attr.Value
	exclusive        bool // set for < and >, which exclude the bound itself
}

// parseKeyCondition checks a key condition against the key of a table or index.
func parseKeyCondition(condition *expr.Condition, key table.Key) (r keyRange, _ error) {
	terms, err := condition.KeyTerms()
	if err != nil {
		return r, err
	}
	used := 0
	for position, a := range key.Attributes() {
		i := slices.IndexFunc(terms, func(t expr.KeyTerm) bool { return t.Name == a.Name })
		if position < len(key.Partition) && (i < 0 || terms[i].Op != expr.Equal) {
			return r, attr.MissingKeyTerm.Errorf("%s is in the partition key, and must be tested for equality", a.Name)
		}
		if i < 0 || position > len(r.equalityValues) {
			break
		}
		for _, v := range terms[i].Values {
			if err := key.CheckValues(attr.Item{a.Name: v}); err != nil {
				return r, attr.InvalidParameter.Wrap(err)
			}
		}
		r.add(terms[i])
		used++
	}
	if used < len(terms) {
		return r, errors.New("the key condition can use only key attributes, " +
			"and can test one only if it tests the preceding ones for equality")
	}
	return r, nil
}

func (r *keyRange) add(t expr.KeyTerm) {
	switch v := &t.Values[0]; t.Op {
	case expr.Equal:
		r.equalityValues = append(r.equalityValues, *v)
	case expr.Less, expr.LessOrEqual:
		r.to, r.exclusive = v, t.Op == expr.Less
	case expr.Greater, expr.GreaterOrEqual:
		r.from, r.exclusive = v, t.Op == expr.Greater
	case expr.Between:
		r.from, r.to = v, &t.Values[1]
	case expr.BeginsWith:
		r.prefix = v
	}
}

// sortKeyRange converts r to the sort key range for a query on the table's bucket. The bounds of a
// client.Range are always inclusive, so for < and > the caller must filter out the item that equals
// the bound.
func (r keyRange) sortKeyRange() client.Range {
	if len(r.equalityValues) == 2 {
		r.from, r.to = &r.equalityValues[1], &r.equalityValues[1]
	}
	encode := func(v *attr.Value) []byte {
		if v == nil {
			return nil
		}
		return v.KeyBytes()
	}
	return client.Range{From: encode(r.from), To: encode(r.to), Prefix: encode(r.prefix)}
}

// indexRange converts r to the range for a query on a secondary index.
func (r keyRange) indexRange() (out client.IndexRange) {
	encode := func(v attr.Value) string {
		if v.Type == attr.Binary {
			return base64.StdEncoding.EncodeToString([]byte(v.Text))
		}
		return v.Text
	}
	for _, v := range r.equalityValues {
		out.Equal = append(out.Equal, encode(v))
	}
	if r.from != nil {
		out.From = &client.IndexBound{Value: encode(*r.from), Exclusive: r.exclusive}
	}
	if r.to != nil {
		out.To = &client.IndexBound{Value: encode(*r.to), Exclusive: r.exclusive}
	}
	if r.prefix != nil {
		out.Prefix = encode(*r.prefix)
	}
	return out
}
