// Package token defines the layout of the fencing tokens that applications see. The high 56 bits are the store's
// token, and the low 8 bits count the hand-offs between goroutines since the store's grant.
package token

const handOffBits = 8

// MaxHandOffs is the largest number of hand-offs that a token can represent.
const MaxHandOffs = 1<<handOffBits - 1

// Pack returns the application's token. It returns 0 if storeToken is 0, which means the store has no fencing.
func Pack(storeToken uint64, handOffs uint8) uint64 {
	if storeToken == 0 {
		return 0
	}
	return storeToken<<handOffBits | uint64(handOffs)
}

// Unpack is the inverse of [Pack].
func Unpack(token uint64) (storeToken uint64, handOffs uint8) {
	return token >> handOffBits, uint8(token)
}
