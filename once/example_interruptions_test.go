package once_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/once"
)

type Provider interface {
	Find(ctx context.Context, key string) (receipt string, found bool, err error)
	Charge(ctx context.Context, key string) (receipt string, err error)
}

func pay(ctx context.Context, runner *once.Runner, provider Provider, key string) (string, error) {
	return once.Do(ctx, runner, key, func(ctx context.Context) (string, error) {
		providerKey := once.ProviderKey(ctx)
		if once.Interruptions(ctx) > 0 {
			receipt, found, err := provider.Find(ctx, providerKey)
			if found || err != nil {
				return receipt, err
			}
		}
		return provider.Charge(ctx, providerKey)
	})
}

// A slowProvider charges the card, but does not respond in time. It maps keys to receipts.
type slowProvider map[string]string

func (p slowProvider) Charge(_ context.Context, key string) (string, error) {
	fmt.Println("charging")
	p[key] = "receipt-1234"
	return "", errors.New("timed out")
}

func (p slowProvider) Find(_ context.Context, key string) (string, bool, error) {
	fmt.Println("looking for an earlier charge")
	receipt, found := p[key]
	return receipt, found, nil
}

func ExampleInterruptions() {
	ctx := context.Background()
	locks, _ := holdfast.New(holdfasttest.New(), nil)
	defer locks.Close()
	runner := &once.Runner{Locks: locks}
	provider := slowProvider{}

	_, err := pay(ctx, runner, provider, "payment/7")
	fmt.Println(err)
	fmt.Println(pay(ctx, runner, provider, "payment/7"))
	// Output:
	// charging
	// once "payment/7": timed out
	// looking for an earlier charge
	// receipt-1234 <nil>
}
