package dynamodb

// maxTransactionBytes is DynamoDB's limit on the total attr.Item.Size of a transaction's items.
const maxTransactionBytes = 4 << 20

var errTransactionTooLarge = invalidf("Transaction request cannot be larger than 4 MB: use fewer or smaller items")

// transactionSize is the total size of the items that a transaction reads, and of those that it writes.
type transactionSize struct{ before, after int }

// add counts an item, and returns an error once either total exceeds the limit.
func (s *transactionSize) add(kind writeKind, c itemChange) error {
	s.before += c.before.Size()
	if kind != kindConditionCheck {
		s.after += c.after.Size()
	}
	if max(s.before, s.after) > maxTransactionBytes {
		return errTransactionTooLarge
	}
	return nil
}
