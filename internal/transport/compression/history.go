package compression

// historyBytes is part of the format, because both ends must use the same dictionary.
const historyBytes = 16 << 10

// history holds the last historyBytes that were added to it. The zero value is empty.
type history []byte

func (h *history) add(b []byte) {
	if *h == nil {
		*h = make(history, 0, historyBytes)
	}
	b = b[max(0, len(b)-historyBytes):]
	kept := (*h)[max(0, len(*h)+len(b)-historyBytes):]
	*h = append(append((*h)[:0], kept...), b...)
}
