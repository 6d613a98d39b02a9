package format

// In the fencing token that an application sees, the high 56 bits are the store's token. The low 8 bits count the
// hand-offs between goroutines since the store's grant.
const handOffBits = 8

// MaxHandOffs is the largest number of hand-offs that a token can represent.
const MaxHandOffs = 1<<handOffBits - 1

// PackToken returns the application's token. It returns 0 if storeToken is 0, which means the store has no fencing.
func PackToken(storeToken uint64, handOffs uint8) uint64 {
	if storeToken == 0 {
		return 0
	}
	return storeToken<<handOffBits | uint64(handOffs)
}

// UnpackToken is the inverse of [PackToken].
func UnpackToken(token uint64) (storeToken uint64, handOffs uint8) {
	return token >> handOffBits, uint8(token)
}
