package rows

import (
	"fmt"
	"strings"
)

// tableChoice decides whose write requests are imported: those for the target if the input has any
// data for it, and otherwise those for the only other table. It spans all files of an input, because
// only the end of the input shows that there is no data for the target.
type tableChoice struct {
	// target is Options.DynamoDBTable, or the table that was chosen in its place.
	target    string
	hasTarget bool
	// other is the first table besides the target that has write requests.
	other            string
	hasSeveralOthers bool
	// spansFiles is set if a fileSequence concludes the choice. It reads the files again for the
	// chosen table, so no requests have to be held.
	spansFiles bool
}

// tableName returns the name of a table that is given by name or by ARN.
func tableName(nameOrARN string) string {
	if _, name, isARN := strings.Cut(nameOrARN, ":table/"); isARN {
		return name
	}
	return nameOrARN
}

// addOther records requests for a table besides the target.
func (c *tableChoice) addOther(table string) {
	if c.other == "" {
		c.other = table
	}
	if c.other != table {
		c.hasSeveralOthers = true
	}
}

// choosesOther reports whether c.other takes the target's place if the input ends here.
func (c *tableChoice) choosesOther() bool {
	return c.other != "" && !c.hasTarget && !c.hasSeveralOthers
}

// conclude returns the warning or error with which the input ends, if any.
func (c *tableChoice) conclude() (warning string, _ error) {
	switch {
	case c.other == "":
		return "", nil
	case c.hasTarget:
		return fmt.Sprintf("Skipped the requests for other tables, such as %.255q.", c.other), nil
	case c.hasSeveralOthers:
		return "", fmt.Errorf("the input has no requests for table %s; to import those for another table, "+
			"put its files in a directory of their own, or select them with jq '.[%.255q]'", c.target, c.other)
	}
	return fmt.Sprintf("Importing the requests for table %.255q into %s.", c.other, c.target), nil
}
