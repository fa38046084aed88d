package table

import (
	"github.com/starling-db/starling/node/dynamodb/attr"
)

// EncodeDecimalKey converts the parts of a key that have the type Number from decimal text to their stored
// form. It leaves other parts, and text that is not a number, unchanged.
func (s *Schema) EncodeDecimalKey(partition, sort []byte) (storedPartition, storedSort []byte) {
	encode := func(attributes []Attribute, text []byte) []byte {
		number, err := attr.ParseNumber(string(text))
		if err != nil || len(attributes) == 0 || attributes[0].Type != attr.Number {
			return text
		}
		return number.KeyBytes()
	}
	return encode(s.Key.Partition, partition), encode(s.Key.Sort, sort)
}
