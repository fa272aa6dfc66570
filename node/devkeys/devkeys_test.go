package devkeys

import (
	"encoding/hex"
	"testing"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
)

// TestAccounts pins the accounts that scripts know by heart.
func TestAccounts(t *testing.T) {
	addresses := Addresses()
	require.Len(t, addresses, 10)
	require.Equal(t, "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266", addresses[0].Hex())
	require.Equal(t, "0x70997970C51812dc3A010C7d01b50e0d17dc79C8", addresses[1].Hex())
	require.Equal(t, "0x3C44CdDdB6a900fa2b585dd299e03d12FA4293BC", addresses[2].Hex())
	require.Equal(t, "0xa0Ee7A142d267C1f36714E4a8F75612F20a79720", addresses[9].Hex())
	require.Equal(t, "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80", Accounts()[0].Hex())
}

// TestDerive uses test vector 1 of BIP-32.
func TestDerive(t *testing.T) {
	seed := common.FromHex("000102030405060708090a0b0c0d0e0f")
	for path, want := range map[string]string{
		"m/0'":                   "edb2e14f9ee77d26dd93b4ecede8d16ed408ce149b6cd80b0715a2d911a0afea",
		"m/0'/1":                 "3c6cb8d0f6a264c91ea8b5030fadaa8e538b020f0a387421a12de9319dc93368",
		"m/0'/1/2'/2/1000000000": "471b76e389e528d6de6d816857e012c5455051cad6660850e58372a6c3e6e7c8",
	} {
		parsed, err := accounts.ParseDerivationPath(path)
		require.NoError(t, err)
		key, err := derive(seed, parsed)
		require.NoError(t, err)
		require.Equal(t, want, hex.EncodeToString(crypto.FromECDSA(key)), path)
	}
}

func TestDeriveInvalid(t *testing.T) {
	for _, test := range []struct{ mnemonic, path, text string }{
		{"test test test", Path, "mnemonic"},
		{Mnemonic[:len(Mnemonic)-4] + "test", Path, "mnemonic"}, // wrong checksum
		{Mnemonic, "m/x", "derivation path"},
		{Mnemonic, "", "derivation path"},
	} {
		_, err := Derive(test.mnemonic, test.path, 1)
		require.ErrorContains(t, err, test.text)
	}
	slashless, err := Derive(Mnemonic, "m/44'/60'/0'/0", 1)
	require.NoError(t, err)
	require.Equal(t, Addresses()[0], slashless[0].Address)
}
