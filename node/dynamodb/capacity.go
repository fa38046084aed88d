package dynamodb

import (
	"context"
	"maps"
	"slices"

	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// The number of bytes read or written per capacity unit, DynamoDB's unit of billing.
const (
	readUnitBytes  = 4 << 10
	writeUnitBytes = 1 << 10
)

// describeLimits reports DynamoDB's default quotas, which Starling does not enforce.
func (r *request) describeLimits(context.Context, *struct{}) (any, error) {
	return jsonObject{
		"AccountMaxReadCapacityUnits": 80_000, "AccountMaxWriteCapacityUnits": 80_000,
		"TableMaxReadCapacityUnits": 40_000, "TableMaxWriteCapacityUnits": 40_000,
	}, nil
}

type capacityParams struct {
	ReturnConsumedCapacity string `check:"enum=INDEXES|TOTAL|NONE"`
}

func (p capacityParams) newMeter() capacityMeter {
	byIndex := p.ReturnConsumedCapacity == "INDEXES"
	return capacityMeter{enabled: byIndex || p.ReturnConsumedCapacity == "TOTAL", reportPerIndex: byIndex}
}

// capacityMeter computes the capacity units that DynamoDB would charge for a request.
type capacityMeter struct {
	// enabled is set if the request asked for its consumed capacity, and reportPerIndex if it also
	// asked for a breakdown by index. transactional is set for transactions, which cost twice as
	// much.
	enabled, reportPerIndex, transactional bool
	tables                                 []*consumedCapacity
}

type consumedCapacity struct {
	TableName string
	capacityUnits
	Table                  *capacityUnits           `json:",omitempty"`
	GlobalSecondaryIndexes map[string]capacityUnits `json:",omitempty"`
	LocalSecondaryIndexes  map[string]capacityUnits `json:",omitempty"`
}

type capacityUnits struct {
	CapacityUnits float64
	// DynamoDB reports reads and writes separately only for transactions.
	ReadCapacityUnits, WriteCapacityUnits float64 `json:",omitempty"`
}

func (u capacityUnits) plus(v capacityUnits) capacityUnits {
	return capacityUnits{
		u.CapacityUnits + v.CapacityUnits,
		u.ReadCapacityUnits + v.ReadCapacityUnits,
		u.WriteCapacityUnits + v.WriteCapacityUnits,
	}
}

// unitsFor converts size bytes to capacity units, rounding up. Even an absent item (size 0) costs
// one unit.
func unitsFor(size, unitBytes int) float64 { return float64(max(1, (size+unitBytes-1)/unitBytes)) }

// addRead charges for reading size bytes from ix, or from the table if ix is nil.
func (m *capacityMeter) addRead(t *tableInfo, ix *table.Index, size int, consistent bool) {
	switch units := unitsFor(size, readUnitBytes); {
	case !m.enabled:
	case m.transactional:
		m.add(t, ix, capacityUnits{CapacityUnits: 2 * units, ReadCapacityUnits: 2 * units})
	case consistent:
		m.add(t, ix, capacityUnits{CapacityUnits: units})
	default:
		m.add(t, ix, capacityUnits{CapacityUnits: units / 2})
	}
}

// addWrite charges for a write to the table, and to each index whose entry it changes.
func (m *capacityMeter) addWrite(t *tableInfo, c itemChange) {
	if !m.enabled {
		return
	}
	add := func(ix *table.Index, units float64) {
		if m.transactional {
			m.add(t, ix, capacityUnits{CapacityUnits: 2 * units, WriteCapacityUnits: 2 * units})
		} else {
			m.add(t, ix, capacityUnits{CapacityUnits: units})
		}
	}
	add(nil, unitsFor(max(c.before.Size(), c.after.Size()), writeUnitBytes))
	for i := range t.Indexes {
		if units := indexWriteUnits(t, &t.Indexes[i], c); units > 0 {
			add(&t.Indexes[i], units)
		}
	}
}

func indexWriteUnits(t *tableInfo, ix *table.Index, c itemChange) float64 {
	entry := func(item attr.Item) (attr.Item, float64) {
		if !ix.Contains(item) {
			return nil, 0
		}
		item = t.Project(ix, item)
		return item, unitsFor(item.Size(), writeUnitBytes)
	}
	before, deleteUnits := entry(c.before)
	after, putUnits := entry(c.after)
	switch {
	case maps.EqualFunc(before, after, attr.Equal):
		return 0
	case maps.EqualFunc(ix.Key.Extract(before), ix.Key.Extract(after), attr.Equal):
		return max(deleteUnits, putUnits) // the entry is overwritten
	}
	return deleteUnits + putUnits
}

func (m *capacityMeter) add(t *tableInfo, ix *table.Index, units capacityUnits) {
	i := slices.IndexFunc(m.tables, func(c *consumedCapacity) bool { return c.TableName == t.Name })
	if i < 0 {
		i, m.tables = len(m.tables), append(m.tables, &consumedCapacity{TableName: t.Name})
	}
	c := m.tables[i]
	if c.capacityUnits = c.plus(units); !m.reportPerIndex {
		return
	}
	if c.Table == nil {
		c.Table = new(capacityUnits)
		c.GlobalSecondaryIndexes, c.LocalSecondaryIndexes = map[string]capacityUnits{}, map[string]capacityUnits{}
	}
	switch {
	case ix == nil:
		*c.Table = c.Table.plus(units)
	case ix.Local:
		c.LocalSecondaryIndexes[ix.Name] = c.LocalSecondaryIndexes[ix.Name].plus(units)
	default:
		c.GlobalSecondaryIndexes[ix.Name] = c.GlobalSecondaryIndexes[ix.Name].plus(units)
	}
}

// singleTableCapacity returns the capacity consumed by a request that accesses only one table. It
// returns nil if the request did not set ReturnConsumedCapacity to TOTAL or INDEXES.
func (m *capacityMeter) singleTableCapacity() *consumedCapacity {
	if len(m.tables) == 0 {
		return nil
	}
	return m.tables[0]
}

// addTo adds each table's consumed capacity to the response of a batch or transaction, and returns
// the response.
func (m *capacityMeter) addTo(response jsonObject) jsonObject {
	if len(m.tables) > 0 {
		response["ConsumedCapacity"] = m.tables
	}
	return response
}
