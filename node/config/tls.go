package config

import "cmp"

// TLS modes of a port.
const (
	// TLSRequire accepts only TLS, with this cluster's certificates.
	TLSRequire = "require"
	// TLSAccept accepts both TLS and plaintext.
	TLSAccept = "accept"
	// TLSOff accepts only plaintext.
	TLSOff = "off"
)

// PeerTLS returns the TLS mode for connections between nodes.
func (c Config) PeerTLS() string {
	if c.Certs == "" {
		return TLSOff
	}
	return cmp.Or(c.TLS, TLSRequire)
}

// PortTLS returns the TLS mode of the ports that clients use: the client, HTTP and API ports.
func (c Config) PortTLS() string {
	if c.Certs == "" {
		return TLSOff
	}
	return cmp.Or(c.ClientTLS, c.PeerTLS())
}

// Values of Auth.
const (
	AuthRequire = "require"
	AuthOff     = "off"
)

// Rights reports whether permissions are enforced.
func (c Config) Rights() bool {
	return c.PortTLS() == TLSRequire && c.PeerTLS() == TLSRequire && c.Auth != AuthOff
}

// RightsLater reports whether permission checks run as a dry run. That is the case during a
// migration to TLS, when nodes already require TLS from each other but still accept plaintext from
// clients. Permissions are enforced once clients must use TLS too.
func (c Config) RightsLater() bool {
	return c.PortTLS() == TLSAccept && c.PeerTLS() == TLSRequire && c.Auth != AuthOff
}

func checkTLSMode(key, value, certs string) error {
	switch value {
	case "", TLSOff:
		return nil
	case TLSRequire, TLSAccept:
		return require(certs != "",
			"%s: mode %q needs certificates: set --certs to a directory created by starling cert init", key,
			value)
	}
	return require(false, "%s: invalid value %q: must be require, accept or off", key, truncate(value))
}
