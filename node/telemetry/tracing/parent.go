package tracing

import (
	"encoding/hex"
	"strings"
)

// parentSpan is the caller's span, from a W3C Trace Context traceparent header.
type parentSpan struct {
	traceID [16]byte
	spanID  [8]byte
	sampled bool // the caller is recording this trace
}

// parseTraceparent parses a traceparent header. Versions after 00 may append fields.
func parseTraceparent(header string) (p parentSpan, valid bool) {
	parts := strings.SplitN(header, "-", 5)
	if len(parts) < 4 || len(parts[0]) != 2 || parts[0] == "ff" || parts[0] == "00" && len(parts) > 4 {
		return parentSpan{}, false
	}
	var flags [1]byte
	valid = decodeLowerHex(p.traceID[:], parts[1]) && decodeLowerHex(p.spanID[:], parts[2]) &&
		decodeLowerHex(flags[:], parts[3]) && p.traceID != [16]byte{} && p.spanID != [8]byte{}
	if !valid {
		return parentSpan{}, false
	}
	p.sampled = flags[0]&1 != 0
	return p, true
}

// decodeLowerHex decodes text into dst. It reports whether text is lowercase hex for exactly
// len(dst) bytes.
func decodeLowerHex(dst []byte, text string) bool {
	if len(text) != 2*len(dst) || strings.ToLower(text) != text {
		return false
	}
	_, err := hex.Decode(dst, []byte(text))
	return err == nil
}
