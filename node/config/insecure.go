package config

import (
	"fmt"
	"strings"
)

// AllowsRemotePlaintext reports whether the insecure setting is private or on.
func (c Config) AllowsRemotePlaintext() bool { return c.Insecure || c.InsecurePrivate }

// bindInsecure returns the accessor of the insecure setting, which has two fields.
func bindInsecure(c *Config) fieldAccessor {
	return fieldAccessor{
		set: func(text string) error {
			switch value := strings.ToLower(text); value {
			case "off", "private", "on":
				c.Insecure, c.InsecurePrivate = value == "on", value == "private"
				return nil
			}
			return fmt.Errorf("invalid value %q: must be off, private or on", truncate(text))
		},
		get: func() string {
			if c.InsecurePrivate && !c.Insecure {
				return "private"
			}
			return formatOnOff(c.Insecure)
		},
	}
}
