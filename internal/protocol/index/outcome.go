package index

// Outcome says that a value is indexed, or why it is skipped.
type Outcome uint8

// The outcomes. Their numeric values are positions in stored Counts.
const (
	Indexed      Outcome = 0
	NotJSON      Outcome = 1
	MissingField Outcome = 2 // a field is absent or null, or its array is empty
	WrongType    Outcome = 3
	// Only the counts from nodes of release 0.8 have these outcomes.
	TooLarge        Outcome = 4
	TooManyElements Outcome = 5
)

// Counts holds a number of items, or a change in that number, for each Outcome.
type Counts [TooManyElements + 1]int64

// Plus returns the sum of c and other.
func (c Counts) Plus(other Counts) Counts {
	for i, n := range other {
		c[i] += n
	}
	return c
}

// Minus returns the difference of c and other.
func (c Counts) Minus(other Counts) Counts {
	for i, n := range other {
		c[i] -= n
	}
	return c
}
