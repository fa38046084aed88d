package cmdflag

import (
	"errors"
	"strconv"

	"github.com/starling-db/starling/node/config"
)

// Limit is the value of a flag that sets a quota: a positive number, or "none" to remove the quota.
type Limit struct {
	IsSize bool // the number may have a unit, such as GiB
	Value  int64
	None   bool
}

// Set implements pflag.Value.
func (l *Limit) Set(text string) error {
	l.Value, l.None = 0, text == "none"
	if l.None {
		return nil
	}
	if l.IsSize {
		size, err := config.ParseBytes(text)
		if err != nil {
			return err
		}
		l.Value = int64(size)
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
	if l.IsSize {
		return "size"
	}
	return "int"
}
