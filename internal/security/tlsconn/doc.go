// Package tlsconn adds TLS to connections. A port can accept both TLS and plaintext, because the
// first byte of a connection shows which is in use. A cluster can therefore turn TLS on or off
// without a second port.
//
// A nil *Layer uses only plaintext.
package tlsconn
