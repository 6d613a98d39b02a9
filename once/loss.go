package once

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
)

// findLoss returns an error for the first part of original that is missing from decoded, which is its copy from JSON.
// The two have the same type.
func findLoss(original, decoded reflect.Value) error {
	if original.IsZero() {
		return nil
	}
	switch kind := original.Kind(); {
	case kind == reflect.Interface:
		return findLossInInterface(original.Elem(), decoded.Elem())
	case kind == reflect.Pointer && decoded.IsNil():
		return findLoss(original.Elem(), reflect.Zero(original.Type().Elem()))
	case kind == reflect.Pointer:
		return findLoss(original.Elem(), decoded.Elem())
	case encodesItself(original.Type()):
		return nil
	case kind == reflect.Struct:
		return findLossInStruct(original, decoded)
	case kind == reflect.Map:
		return findLossInMap(original, decoded)
	case kind == reflect.Slice || kind == reflect.Array:
		return findLossInList(original, decoded)
	case !original.Equal(decoded):
		return lossError(original.Type())
	}
	return nil
}

// lossError names no value, because the error is logged.
func lossError(t reflect.Type) error { return fmt.Errorf("a value of type %v would change", t) }

// encodesItself reports whether t decides what it keeps, as [time.Time] does. A struct that embeds such a type does
// not count: it inherits the methods, which drop all of its other fields.
func encodesItself(t reflect.Type) bool {
	if t.PkgPath() == "" && t.Kind() != reflect.Struct { // only a struct can have methods without having a name
		return false
	}
	pointer := reflect.PointerTo(t)
	encodes := pointer.Implements(reflect.TypeFor[json.Marshaler]()) ||
		pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	decodes := pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
	if !encodes || !decodes || t.Kind() != reflect.Struct {
		return encodes && decodes
	}
	for field := range t.Fields() {
		embedded := field.Type
		if embedded.Kind() == reflect.Pointer {
			embedded = embedded.Elem()
		}
		if field.Anonymous && embedded != t && encodesItself(embedded) {
			return false
		}
	}
	return true
}

func findLossInStruct(original, decoded reflect.Value) error {
	t := original.Type()
	for i := range t.NumField() {
		switch field := t.Field(i); {
		case field.Tag.Get("json") == "-":
		case field.IsExported() || field.Anonymous && isStruct(field.Type):
			if err := findLoss(original.Field(i), decoded.Field(i)); err != nil {
				return fmt.Errorf("in the field %s: %w", field.Name, err)
			}
		case !original.Field(i).IsZero() && decoded.Field(i).IsZero() && !isProtocolBuffer(t):
			return fmt.Errorf("the unexported field %s of %v would be lost; export it, or tag it `json:\"-\"`", field.Name, t)
		}
	}
	return nil
}

func isStruct(t reflect.Type) bool {
	return t.Kind() == reflect.Struct || t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Struct
}

// isProtocolBuffer reports whether t is a generated message, whose unexported fields are caches.
func isProtocolBuffer(t reflect.Type) bool {
	_, ok := reflect.PointerTo(t).MethodByName("ProtoReflect")
	return ok
}

func findLossInMap(original, decoded reflect.Value) error {
	if original.Len() != decoded.Len() {
		return lossError(original.Type())
	}
	for key, value := range original.Seq2() {
		counterpart := decoded.MapIndex(key)
		switch {
		case counterpart.IsValid():
			if err := findLoss(value, counterpart); err != nil {
				return err
			}
		case key.Kind() == reflect.String:
			return lossError(key.Type())
		default: // any other key, such as a time, need not be identical to its copy
			if err := findLossInOwnCopy(value); err != nil {
				return err
			}
		}
	}
	return nil
}

func findLossInList(original, decoded reflect.Value) error {
	if original.Len() != decoded.Len() {
		return lossError(original.Type())
	}
	if original.Type().Elem().Kind() == reflect.Uint8 { // spares a large body the loop
		return nil
	}
	for i := range original.Len() {
		if err := findLoss(original.Index(i), decoded.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

// findLossInInterface compares the contents of two interfaces. Their types may differ, because a struct comes back as a
// map and a number as a float64. That is no loss as long as every field and every digit is there.
func findLossInInterface(original, decoded reflect.Value) error {
	const maxExact = 1 << 53
	switch {
	case decoded.IsValid() && decoded.Type() == original.Type():
		return findLoss(original, decoded)
	case original.CanInt() && decoded.IsValid() && -maxExact <= original.Int() && original.Int() <= maxExact:
		return nil
	}
	encoded, err := json.Marshal(original.Interface())
	if err != nil {
		return err
	}
	if err := findRounding(encoded); err != nil {
		return err
	}
	return findLossInOwnCopy(original)
}

// findLossInOwnCopy is findLoss for a value that has no counterpart of its type in the copy of the whole result.
func findLossInOwnCopy(original reflect.Value) error {
	encoded, err := json.Marshal(original.Interface())
	if err != nil {
		return err
	}
	typed := reflect.New(original.Type())
	if err := json.Unmarshal(encoded, typed.Interface()); err != nil {
		return err
	}
	return findLoss(original, typed.Elem())
}

// findRounding returns an error if valid JSON has a number that a float64 cannot reproduce.
func findRounding(encoded []byte) error {
	tokens := json.NewDecoder(bytes.NewReader(encoded))
	tokens.UseNumber()
	for token, err := tokens.Token(); err == nil; token, err = tokens.Token() {
		number, ok := token.(json.Number)
		if !ok {
			continue
		}
		float, _ := number.Float64() // it has been decoded once already
		exact, _ := new(big.Rat).SetString(number.String())
		rounded, _ := new(big.Rat).SetString(strconv.FormatFloat(float, 'g', -1, 64))
		if exact == nil || rounded == nil || exact.Cmp(rounded) != 0 {
			return fmt.Errorf("a number of %d digits in an interface would be rounded; give it a field of its own type",
				len(number))
		}
	}
	return nil
}
