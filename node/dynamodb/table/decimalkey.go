package table

import (
	"fmt"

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

// CheckNumbersEncoded returns an error if a partition key or a sort key has text in place of a number. The keys
// may be prefixes, or empty.
func (s *Schema) CheckNumbersEncoded(partition []byte, sorts ...[]byte) error {
	for _, sort := range sorts {
		if err := checkNumberEncoded(s.Key.Sort, sort); err != nil {
			return err
		}
	}
	return checkNumberEncoded(s.Key.Partition, partition)
}

// checkNumberEncoded refuses text in place of a number key, whose encoding begins with a control character.
func checkNumberEncoded(attributes []Attribute, key []byte) error {
	isNumber := len(attributes) > 0 && attributes[0].Type == attr.Number
	isText := len(key) > 0 && ' ' <= key[0] && key[0] <= '~'
	if isNumber && isText {
		return fmt.Errorf("key attribute %q requires the binary encoding of a number, got text; use the DynamoDB API",
			attributes[0].Name)
	}
	return nil
}
