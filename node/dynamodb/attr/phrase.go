package attr

import "fmt"

// Phrase is the part of a DynamoDB error message that identifies its cause. Many causes share the type
// ValidationException, so applications match these phrases. They are part of the protocol.
type Phrase string

// The API reference lists these phrases under TransactionCanceledException.
const (
	InvalidParameter Phrase = "One or more parameter values were invalid"
	IndexKeyTooLarge Phrase = "The update expression attempted to update the secondary index key beyond allowed size limits"
	IndexKeyType     Phrase = "The update expression attempted to update the secondary index key to unsupported type"
	OperandType      Phrase = "An operand in the update expression has an incorrect data type"
	UpdateTooLarge   Phrase = "Item size to update has exceeded the maximum allowed size"
	NumberOverflow   Phrase = "Number overflow. Attempting to store a number with magnitude larger than supported range"
	UpdateType       Phrase = "Type mismatch for attribute to update"
	TooDeep          Phrase = "Nesting Levels have exceeded supported limits"
	InvalidPath      Phrase = "The document path provided in the update expression is invalid for update"
	MissingOperand   Phrase = "The provided expression refers to an attribute that does not exist in the item"
)

// Clients are known to match these phrases.
const (
	ItemTooLarge     Phrase = "Item size has exceeded the maximum allowed size"
	NumberUnderflow  Phrase = "Number underflow"
	KeyMismatch      Phrase = "The provided key element does not match the schema"
	MissingKeyTerm   Phrase = "Query condition missed key schema element"
	InvalidStartKey  Phrase = "The provided starting key is invalid"
	ReservedKeyword  Phrase = "Attribute name is a reserved keyword"
	LongExpression   Phrase = "Expression size has exceeded the maximum allowed size"
	OverlappingPaths Phrase = "Two document paths overlap with each other"
	DuplicateKeys    Phrase = "Provided list of item keys contains duplicates"
	DuplicateActions Phrase = "Transaction request cannot include multiple operations on one item"
	IndexExists      Phrase = "Attempting to create an index which already exists"
	IndexBackfilling Phrase = "Cannot read from backfilling global secondary index"
)

// Errorf returns an error whose message is p followed by the formatted details.
func (p Phrase) Errorf(format string, args ...any) error { return p.Wrap(fmt.Errorf(format, args...)) }

// Wrap puts p before the message of err. It returns nil if err is nil.
func (p Phrase) Wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", p, err)
}
