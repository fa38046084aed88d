package cmdflag

import (
	"errors"
	"strconv"
)

// Limit is the value of a flag that sets a quota: a positive number, or "none" to remove the quota.
type Limit struct {
	Value int64
	None  bool

	parseSize func(string) (int64, error) // nil for a plain number
}

// SizeLimit returns a Limit for a size with a unit.
func SizeLimit[Size ~int64](parse func(string) (Size, error)) Limit {
	return Limit{parseSize: func(text string) (int64, error) {
		size, err := parse(text)
		return int64(size), err
	}}
}

// Set implements pflag.Value.
func (l *Limit) Set(text string) error {
	l.Value, l.None = 0, text == "none"
	if l.None {
		return nil
	}
	if l.parseSize != nil {
		size, err := l.parseSize(text)
		if err != nil {
			return err
		}
		l.Value = size
	} else if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		l.Value = n
	}
	if l.Value <= 0 {
		return errors.New("must be a positive whole number, or none")
	}
	return nil
}

// String implements pflag.Value.
func (l *Limit) String() string {
	switch {
	case l.None:
		return "none"
	case l.Value == 0:
		return ""
	}
	return strconv.FormatInt(l.Value, 10)
}

// Type implements pflag.Value.
func (l *Limit) Type() string {
	if l.parseSize != nil {
		return "size"
	}
	return "int"
}
