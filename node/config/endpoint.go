package config

import (
	"fmt"
	"strings"
)

// TraceAddr returns the trace collector's address, or "" if there is none, and whether it uses TLS.
func (c Config) TraceAddr() (addr string, tls bool, err error) {
	addr, tls = strings.CutPrefix(c.TraceEndpoint, "https://")
	addr = strings.TrimPrefix(addr, "http://")
	if c.TraceEndpoint == "" {
		return "", false, nil
	}
	if err = checkDialAddress(addr); err != nil {
		err = fmt.Errorf("%w; for example, use collector:4317, or https://collector:4317 for TLS", err)
	}
	return addr, tls, err
}

func (c Config) checkTraceEndpoint() error {
	_, _, err := c.TraceAddr()
	return settingError("trace-endpoint", err)
}
