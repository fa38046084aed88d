package growth

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"

	"github.com/starling-db/starling/client"
)

// model holds the last acknowledged version of each item of an EnduranceRun. The load writes version 0.
type model []int32

// gone is the version of an item that was deleted or given a TTL.
const gone = -1

const itemsPerPartitionKey = 100

func modelKey(i int) client.Key {
	return client.Key{
		Partition: binary.BigEndian.AppendUint64(nil, uint64(i/itemsPerPartitionKey)),
		Sort:      []byte{byte(i % itemsPerPartitionKey)},
	}
}

// item returns the current version of item i, which has a value of 16 bytes.
func (m model) item(i int) client.PutItem {
	value := binary.BigEndian.AppendUint64(make([]byte, 0, 16), uint64(i))
	return client.PutItem{Key: modelKey(i), Value: binary.BigEndian.AppendUint64(value, uint64(m[i]))}
}

// verify returns an error unless items are exactly the live items of the model.
func (m model) verify(items iter.Seq2[client.Item, error]) error {
	seen := make([]bool, len(m))
	for item, err := range items {
		if err != nil {
			return err
		}
		i := -1
		if k := item.Key; len(k.Partition) == 8 && len(k.Sort) == 1 {
			i = int(binary.BigEndian.Uint64(k.Partition))*itemsPerPartitionKey + int(k.Sort[0])
		}
		switch {
		case i < 0 || i >= len(m) || seen[i]:
			return fmt.Errorf("key %v is unknown or repeated", item.Key)
		case m[i] == gone:
			return fmt.Errorf("item %d was resurrected", i)
		case len(item.Versions) != 1 || !bytes.Equal(item.Versions[0].Value, m.item(i).Value):
			return fmt.Errorf("item %d is stale: got %v, want version %d", i, item.Versions, m[i])
		}
		seen[i] = true
	}
	for i, version := range m {
		if version != gone && !seen[i] {
			return fmt.Errorf("item %d was lost", i)
		}
	}
	return nil
}
