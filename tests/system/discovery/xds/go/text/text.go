// Package text lets gRPC calls carry plain text. So the test programs need no generated code.
package text

// Codec takes texts as pointers to strings.
type Codec struct{}

// Marshal returns the bytes of a text.
func (Codec) Marshal(text any) ([]byte, error) { return []byte(*text.(*string)), nil }

// Unmarshal stores the bytes as a text.
func (Codec) Unmarshal(data []byte, text any) error {
	*text.(*string) = string(data)
	return nil
}

// Name is the usual name, because the programs in other languages say nothing else.
func (Codec) Name() string { return "proto" }
