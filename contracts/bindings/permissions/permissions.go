// Code generated via abigen V2 - DO NOT EDIT.
// This file is a generated binding and any manual changes will be lost.

package permissions

import (
	"bytes"
	"errors"
	"math/big"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/accounts/abi/bind/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// Reference imports to suppress errors if they are not otherwise used.
var (
	_ = bytes.Equal
	_ = errors.New
	_ = big.NewInt
	_ = common.Big1
	_ = types.BloomLookup
	_ = abi.ConvertType
)

// PermissionsChange is an auto generated low-level Go binding around an user-defined struct.
type PermissionsChange struct {
	BlockNumber      uint64
	Index            uint64
	MaxCodeSize      uint64
	Administrators   []common.Address
	SetsRestrictions bool
	Restrictions     uint64
	SetsJudge        bool
	Judge            common.Address
}

// PermissionsMetaData contains all meta data concerning the Permissions contract.
var PermissionsMetaData = bind.MetaData{
	ABI: "[{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"PermissionsAdministratorMustSend\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"PermissionsInvalidAccount\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"accounts\",\"type\":\"uint256\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"PermissionsInvalidBatch\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"PermissionsInvalidFlags\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"judge\",\"type\":\"address\"}],\"name\":\"PermissionsInvalidJudge\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"restrictions\",\"type\":\"uint256\"}],\"name\":\"PermissionsInvalidRestrictions\",\"type\":\"error\"},{\"inputs\":[],\"name\":\"PermissionsLastAdministrator\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"PermissionsUnauthorizedAccount\",\"type\":\"error\"},{\"anonymous\":false,\"inputs\":[],\"name\":\"AdministratorsDismissed\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"address\",\"name\":\"previousJudge\",\"type\":\"address\"},{\"indexed\":false,\"internalType\":\"address\",\"name\":\"judge\",\"type\":\"address\"},{\"indexed\":true,\"internalType\":\"address\",\"name\":\"administrator\",\"type\":\"address\"}],\"name\":\"JudgeChanged\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"maxCodeSize\",\"type\":\"uint256\"}],\"name\":\"MaxCodeSizeChanged\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":true,\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"previousFlags\",\"type\":\"uint256\"},{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"},{\"indexed\":true,\"internalType\":\"address\",\"name\":\"administrator\",\"type\":\"address\"}],\"name\":\"PermissionsChanged\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"previousRestrictions\",\"type\":\"uint256\"},{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"restrictions\",\"type\":\"uint256\"},{\"indexed\":true,\"internalType\":\"address\",\"name\":\"administrator\",\"type\":\"address\"}],\"name\":\"RestrictionsChanged\",\"type\":\"event\"},{\"inputs\":[],\"name\":\"ADMINISTER\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"DEPLOY\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"FACTORY\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"RESTRICT_DEPLOY\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"RESTRICT_SEND\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"SEND\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"administrators\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"components\":[{\"internalType\":\"uint64\",\"name\":\"blockNumber\",\"type\":\"uint64\"},{\"internalType\":\"uint64\",\"name\":\"index\",\"type\":\"uint64\"},{\"internalType\":\"uint64\",\"name\":\"maxCodeSize\",\"type\":\"uint64\"},{\"internalType\":\"address[]\",\"name\":\"administrators\",\"type\":\"address[]\"},{\"internalType\":\"bool\",\"name\":\"setsRestrictions\",\"type\":\"bool\"},{\"internalType\":\"uint64\",\"name\":\"restrictions\",\"type\":\"uint64\"},{\"internalType\":\"bool\",\"name\":\"setsJudge\",\"type\":\"bool\"},{\"internalType\":\"address\",\"name\":\"judge\",\"type\":\"address\"}],\"internalType\":\"structPermissions.Change\",\"name\":\"change\",\"type\":\"tuple\"}],\"name\":\"applyChange\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"grant\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"isAdmin\",\"outputs\":[{\"internalType\":\"bool\",\"name\":\"\",\"type\":\"bool\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"judge\",\"outputs\":[{\"internalType\":\"address\",\"name\":\"\",\"type\":\"address\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"mayDeploy\",\"outputs\":[{\"internalType\":\"bool\",\"name\":\"\",\"type\":\"bool\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"maySend\",\"outputs\":[{\"internalType\":\"bool\",\"name\":\"\",\"type\":\"bool\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"permissionsOf\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"restrictions\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"revoke\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"judge_\",\"type\":\"address\"}],\"name\":\"setJudge\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"setPermissions\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address[]\",\"name\":\"accounts\",\"type\":\"address[]\"},{\"internalType\":\"uint256[]\",\"name\":\"flags\",\"type\":\"uint256[]\"}],\"name\":\"setPermissionsBatch\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"restrictions_\",\"type\":\"uint256\"}],\"name\":\"setRestrictions\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"}]",
	ID:  "Permissions",
	Bin: "0x6080604052348015600e575f5ffd5b50610d518061001c5f395ff3fe608060405234801561000f575f5ffd5b5060043610610163575f3560e01c80635ee0d95d116100c7578063d11ea9061161007d578063e19267ed11610063578063e19267ed14610282578063eac449d914610295578063eb16a37214610231575f5ffd5b8063d11ea90614610267578063e0b352661461027a575f5ffd5b8063a077b298116100ad578063a077b2981461024c578063b05f195c14610195578063b157c5cd14610254575f5ffd5b80635ee0d95d146102315780636370920e14610239575f5ffd5b80632eb5cfad1161011c57806350c52c561161010257806350c52c56146101f057806356e54f5914610203578063573255f414610216575f5ffd5b80632eb5cfad146101c85780634570ec44146101dd575f5ffd5b80631f5e13341161014c5780631f5e13341461019557806324d7806c1461019d5780632dd31000146101c0575f5ffd5b80630aa582a31461016757806316bc2e8a1461018d575b5f5ffd5b61017a610175366004610b25565b6102a8565b6040519081526020015b60405180910390f35b61017a600481565b61017a600181565b6101b06101ab366004610b25565b6102df565b6040519015158152602001610184565b61017a600881565b6101db6101d6366004610b45565b6102f4565b005b6101db6101eb366004610b7d565b6104e4565b6101b06101fe366004610b25565b610537565b6101b0610211366004610b25565b61056a565b6004546040516001600160a01b039091168152602001610184565b61017a600281565b6101db610247366004610b94565b610598565b60025461017a565b6101db610262366004610b25565b610620565b6101db610275366004610c04565b6106b3565b60015461017a565b6101db610290366004610b94565b6107a1565b6101db6102a3366004610b94565b6107d3565b6001600160a01b0381165f9081526020819052604080822054600554909182901c146102d557600b6102d8565b600f5b1692915050565b5f60046102eb836102a8565b16151592915050565b3273fffffffffffffffffffffffffffffffffffffffe1461032f57604051632778ec1560e21b81523360048201526024015b60405180910390fd5b61033f6060820160408301610c70565b67ffffffffffffffff16156103b95761035e6060820160408301610c70565b67ffffffffffffffff166003557fc99a70418d22f529a0ee448d44a8af2cb8af33f72f756d89143dd28edb9bb71961039c6060830160408401610c70565b60405167ffffffffffffffff909116815260200160405180910390a15b6103c66060820182610c97565b15905061040d5760055f81546103db90610cf1565b909155505f60018190556040517f573cdf62b11ca3750502e25cb9cea2490efc0c194884e3383e57371afcea135b9190a15b5f5b61041c6060830183610c97565b905081101561047b575f6104336060840184610c97565b8381811061044357610443610d09565b90506020020160208101906104589190610b25565b9050610472816004600161046b856102a8565b1717610832565b5060010161040f565b5061048c60a0820160808301610d1d565b156104b3576104b36104a460c0830160a08401610c70565b67ffffffffffffffff166109dd565b6104c360e0820160c08301610d1d565b156104e1576104e16104dc610100830160e08401610b25565b610a6e565b50565b6104ed336102df565b61050c57604051632778ec1560e21b8152336004820152602401610326565b610515816109dd565b6001545f036104e15760405163bd38962b60e01b815260040160405180910390fd5b5f6001600254165f148061056457506001600160a01b0382165f9081526020819052604090205460011615155b92915050565b5f60028054165f14806105645750506001600160a01b03165f90815260208190526040902054600216151590565b6105a1336102df565b6105c057604051632778ec1560e21b8152336004820152602401610326565b600f198116156105e65760405163132c568560e11b815260048101829052602401610326565b6105fa82826105f4856102a8565b17610832565b6001545f0361061c5760405163bd38962b60e01b815260040160405180910390fd5b5050565b610629336102df565b61064857604051632778ec1560e21b8152336004820152602401610326565b6001600160a01b0381161580159061066857506001600160a01b0381163b155b156106aa576040517ff63facd40000000000000000000000000000000000000000000000000000000081526001600160a01b0382166004820152602401610326565b61051581610a6e565b6106bc336102df565b6106db57604051632778ec1560e21b8152336004820152602401610326565b82811461071e576040517fc3ebbbb80000000000000000000000000000000000000000000000000000000081526004810184905260248101829052604401610326565b5f5b838110156107785761077085858381811061073d5761073d610d09565b90506020020160208101906107529190610b25565b84848481811061076457610764610d09565b90506020020135610832565b600101610720565b506001545f0361079b5760405163bd38962b60e01b815260040160405180910390fd5b50505050565b6107aa336102df565b6107c957604051632778ec1560e21b8152336004820152602401610326565b6105fa8282610832565b6107dc336102df565b6107fb57604051632778ec1560e21b8152336004820152602401610326565b600f198116156108215760405163132c568560e11b815260048101829052602401610326565b6105fa828219610830856102a8565b165b6001600160a01b03821661087d576040517fb78f2f6a0000000000000000000000000000000000000000000000000000000081526001600160a01b0383166004820152602401610326565b600f198116156108a35760405163132c568560e11b815260048101829052602401610326565b60048116158015906108b6575060018116155b156108f8576040517fe2ceb2490000000000000000000000000000000000000000000000000000000081526001600160a01b0383166004820152602401610326565b5f610902836102a8565b905080820361091057505050565b81156109235760055460401b8217610925565b5f5b6001600160a01b0384165f9081526020819052604090205560048181161515908316158015908190610955575081155b1561096d5760015f815461096890610cf1565b909155505b818015610978575080155b156109905760015f815461098b90610d3c565b909155505b604080518481526020810186905233916001600160a01b038816917f3a7eb4c57d65888f6d17d7cb6d440a968e90eae88d711397eecac465f029c63b910160405180910390a35050505050565b600319811615610a1c576040517fec22200e00000000000000000000000000000000000000000000000000000000815260048101829052602401610326565b600254808203610a2a575050565b6002829055604080518281526020810184905233917f4176f910f35c54f8e165cff11f9a6af69579f5a560d6c51444503f096e02c411910160405180910390a25050565b6004546001600160a01b0390811690821603610a875750565b600454604080516001600160a01b039283168152918316602083015233917f3d10f26bcdf8cef8844c138cdcb85bacd5de9f1af4c71f37ec31f82c5fd5d008910160405180910390a2600480547fffffffffffffffffffffffff0000000000000000000000000000000000000000166001600160a01b0392909216919091179055565b80356001600160a01b0381168114610b20575f5ffd5b919050565b5f60208284031215610b35575f5ffd5b610b3e82610b0a565b9392505050565b5f60208284031215610b55575f5ffd5b813567ffffffffffffffff811115610b6b575f5ffd5b82016101008185031215610b3e575f5ffd5b5f60208284031215610b8d575f5ffd5b5035919050565b5f5f60408385031215610ba5575f5ffd5b610bae83610b0a565b946020939093013593505050565b5f5f83601f840112610bcc575f5ffd5b50813567ffffffffffffffff811115610be3575f5ffd5b6020830191508360208260051b8501011115610bfd575f5ffd5b9250929050565b5f5f5f5f60408587031215610c17575f5ffd5b843567ffffffffffffffff811115610c2d575f5ffd5b610c3987828801610bbc565b909550935050602085013567ffffffffffffffff811115610c58575f5ffd5b610c6487828801610bbc565b95989497509550505050565b5f60208284031215610c80575f5ffd5b813567ffffffffffffffff81168114610b3e575f5ffd5b5f5f8335601e19843603018112610cac575f5ffd5b83018035915067ffffffffffffffff821115610cc6575f5ffd5b6020019150600581901b3603821315610bfd575f5ffd5b634e487b7160e01b5f52601160045260245ffd5b5f60018201610d0257610d02610cdd565b5060010190565b634e487b7160e01b5f52603260045260245ffd5b5f60208284031215610d2d575f5ffd5b81358015158114610b3e575f5ffd5b5f81610d4a57610d4a610cdd565b505f19019056",
}

// Permissions is an auto generated Go binding around an Ethereum contract.
type Permissions struct {
	abi abi.ABI
}

// GetABI returns the ABI associated with this contract binding.
func (c *Permissions) GetABI() abi.ABI {
	return c.abi
}

// NewPermissions creates a new instance of Permissions.
func NewPermissions() *Permissions {
	parsed, err := PermissionsMetaData.ParseABI()
	if err != nil {
		panic(errors.New("invalid ABI: " + err.Error()))
	}
	return &Permissions{abi: *parsed}
}

// Instance creates a wrapper for a deployed contract instance at the given address.
// Use this to create the instance object passed to abigen v2 library functions Call, Transact, etc.
func (c *Permissions) Instance(backend bind.ContractBackend, addr common.Address) *bind.BoundContract {
	return bind.NewBoundContract(addr, c.abi, backend, backend, backend)
}

// PackADMINISTER is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x16bc2e8a.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function ADMINISTER() view returns(uint256)
func (permissions *Permissions) PackADMINISTER() []byte {
	enc, err := permissions.abi.Pack("ADMINISTER")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackADMINISTER is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x16bc2e8a.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function ADMINISTER() view returns(uint256)
func (permissions *Permissions) TryPackADMINISTER() ([]byte, error) {
	return permissions.abi.Pack("ADMINISTER")
}

// UnpackADMINISTER is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x16bc2e8a.
//
// Solidity: function ADMINISTER() view returns(uint256)
func (permissions *Permissions) UnpackADMINISTER(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("ADMINISTER", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackDEPLOY is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x5ee0d95d.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function DEPLOY() view returns(uint256)
func (permissions *Permissions) PackDEPLOY() []byte {
	enc, err := permissions.abi.Pack("DEPLOY")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackDEPLOY is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x5ee0d95d.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function DEPLOY() view returns(uint256)
func (permissions *Permissions) TryPackDEPLOY() ([]byte, error) {
	return permissions.abi.Pack("DEPLOY")
}

// UnpackDEPLOY is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x5ee0d95d.
//
// Solidity: function DEPLOY() view returns(uint256)
func (permissions *Permissions) UnpackDEPLOY(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("DEPLOY", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackFACTORY is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x2dd31000.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function FACTORY() view returns(uint256)
func (permissions *Permissions) PackFACTORY() []byte {
	enc, err := permissions.abi.Pack("FACTORY")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackFACTORY is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x2dd31000.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function FACTORY() view returns(uint256)
func (permissions *Permissions) TryPackFACTORY() ([]byte, error) {
	return permissions.abi.Pack("FACTORY")
}

// UnpackFACTORY is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x2dd31000.
//
// Solidity: function FACTORY() view returns(uint256)
func (permissions *Permissions) UnpackFACTORY(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("FACTORY", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackRESTRICTDEPLOY is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xeb16a372.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function RESTRICT_DEPLOY() view returns(uint256)
func (permissions *Permissions) PackRESTRICTDEPLOY() []byte {
	enc, err := permissions.abi.Pack("RESTRICT_DEPLOY")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackRESTRICTDEPLOY is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xeb16a372.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function RESTRICT_DEPLOY() view returns(uint256)
func (permissions *Permissions) TryPackRESTRICTDEPLOY() ([]byte, error) {
	return permissions.abi.Pack("RESTRICT_DEPLOY")
}

// UnpackRESTRICTDEPLOY is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0xeb16a372.
//
// Solidity: function RESTRICT_DEPLOY() view returns(uint256)
func (permissions *Permissions) UnpackRESTRICTDEPLOY(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("RESTRICT_DEPLOY", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackRESTRICTSEND is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xb05f195c.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function RESTRICT_SEND() view returns(uint256)
func (permissions *Permissions) PackRESTRICTSEND() []byte {
	enc, err := permissions.abi.Pack("RESTRICT_SEND")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackRESTRICTSEND is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xb05f195c.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function RESTRICT_SEND() view returns(uint256)
func (permissions *Permissions) TryPackRESTRICTSEND() ([]byte, error) {
	return permissions.abi.Pack("RESTRICT_SEND")
}

// UnpackRESTRICTSEND is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0xb05f195c.
//
// Solidity: function RESTRICT_SEND() view returns(uint256)
func (permissions *Permissions) UnpackRESTRICTSEND(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("RESTRICT_SEND", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackSEND is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x1f5e1334.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function SEND() view returns(uint256)
func (permissions *Permissions) PackSEND() []byte {
	enc, err := permissions.abi.Pack("SEND")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackSEND is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x1f5e1334.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function SEND() view returns(uint256)
func (permissions *Permissions) TryPackSEND() ([]byte, error) {
	return permissions.abi.Pack("SEND")
}

// UnpackSEND is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x1f5e1334.
//
// Solidity: function SEND() view returns(uint256)
func (permissions *Permissions) UnpackSEND(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("SEND", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackAdministrators is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xe0b35266.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function administrators() view returns(uint256)
func (permissions *Permissions) PackAdministrators() []byte {
	enc, err := permissions.abi.Pack("administrators")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackAdministrators is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xe0b35266.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function administrators() view returns(uint256)
func (permissions *Permissions) TryPackAdministrators() ([]byte, error) {
	return permissions.abi.Pack("administrators")
}

// UnpackAdministrators is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0xe0b35266.
//
// Solidity: function administrators() view returns(uint256)
func (permissions *Permissions) UnpackAdministrators(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("administrators", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackApplyChange is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x2eb5cfad.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function applyChange((uint64,uint64,uint64,address[],bool,uint64,bool,address) change) returns()
func (permissions *Permissions) PackApplyChange(change PermissionsChange) []byte {
	enc, err := permissions.abi.Pack("applyChange", change)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackApplyChange is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x2eb5cfad.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function applyChange((uint64,uint64,uint64,address[],bool,uint64,bool,address) change) returns()
func (permissions *Permissions) TryPackApplyChange(change PermissionsChange) ([]byte, error) {
	return permissions.abi.Pack("applyChange", change)
}

// PackGrant is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x6370920e.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function grant(address account, uint256 flags) returns()
func (permissions *Permissions) PackGrant(account common.Address, flags *big.Int) []byte {
	enc, err := permissions.abi.Pack("grant", account, flags)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackGrant is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x6370920e.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function grant(address account, uint256 flags) returns()
func (permissions *Permissions) TryPackGrant(account common.Address, flags *big.Int) ([]byte, error) {
	return permissions.abi.Pack("grant", account, flags)
}

// PackIsAdmin is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x24d7806c.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function isAdmin(address account) view returns(bool)
func (permissions *Permissions) PackIsAdmin(account common.Address) []byte {
	enc, err := permissions.abi.Pack("isAdmin", account)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackIsAdmin is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x24d7806c.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function isAdmin(address account) view returns(bool)
func (permissions *Permissions) TryPackIsAdmin(account common.Address) ([]byte, error) {
	return permissions.abi.Pack("isAdmin", account)
}

// UnpackIsAdmin is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x24d7806c.
//
// Solidity: function isAdmin(address account) view returns(bool)
func (permissions *Permissions) UnpackIsAdmin(data []byte) (bool, error) {
	out, err := permissions.abi.Unpack("isAdmin", data)
	if err != nil {
		return *new(bool), err
	}
	out0 := *abi.ConvertType(out[0], new(bool)).(*bool)
	return out0, nil
}

// PackJudge is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x573255f4.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function judge() view returns(address)
func (permissions *Permissions) PackJudge() []byte {
	enc, err := permissions.abi.Pack("judge")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackJudge is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x573255f4.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function judge() view returns(address)
func (permissions *Permissions) TryPackJudge() ([]byte, error) {
	return permissions.abi.Pack("judge")
}

// UnpackJudge is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x573255f4.
//
// Solidity: function judge() view returns(address)
func (permissions *Permissions) UnpackJudge(data []byte) (common.Address, error) {
	out, err := permissions.abi.Unpack("judge", data)
	if err != nil {
		return *new(common.Address), err
	}
	out0 := *abi.ConvertType(out[0], new(common.Address)).(*common.Address)
	return out0, nil
}

// PackMayDeploy is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x56e54f59.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function mayDeploy(address account) view returns(bool)
func (permissions *Permissions) PackMayDeploy(account common.Address) []byte {
	enc, err := permissions.abi.Pack("mayDeploy", account)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackMayDeploy is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x56e54f59.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function mayDeploy(address account) view returns(bool)
func (permissions *Permissions) TryPackMayDeploy(account common.Address) ([]byte, error) {
	return permissions.abi.Pack("mayDeploy", account)
}

// UnpackMayDeploy is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x56e54f59.
//
// Solidity: function mayDeploy(address account) view returns(bool)
func (permissions *Permissions) UnpackMayDeploy(data []byte) (bool, error) {
	out, err := permissions.abi.Unpack("mayDeploy", data)
	if err != nil {
		return *new(bool), err
	}
	out0 := *abi.ConvertType(out[0], new(bool)).(*bool)
	return out0, nil
}

// PackMaySend is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x50c52c56.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function maySend(address account) view returns(bool)
func (permissions *Permissions) PackMaySend(account common.Address) []byte {
	enc, err := permissions.abi.Pack("maySend", account)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackMaySend is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x50c52c56.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function maySend(address account) view returns(bool)
func (permissions *Permissions) TryPackMaySend(account common.Address) ([]byte, error) {
	return permissions.abi.Pack("maySend", account)
}

// UnpackMaySend is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x50c52c56.
//
// Solidity: function maySend(address account) view returns(bool)
func (permissions *Permissions) UnpackMaySend(data []byte) (bool, error) {
	out, err := permissions.abi.Unpack("maySend", data)
	if err != nil {
		return *new(bool), err
	}
	out0 := *abi.ConvertType(out[0], new(bool)).(*bool)
	return out0, nil
}

// PackPermissionsOf is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x0aa582a3.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function permissionsOf(address account) view returns(uint256)
func (permissions *Permissions) PackPermissionsOf(account common.Address) []byte {
	enc, err := permissions.abi.Pack("permissionsOf", account)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackPermissionsOf is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x0aa582a3.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function permissionsOf(address account) view returns(uint256)
func (permissions *Permissions) TryPackPermissionsOf(account common.Address) ([]byte, error) {
	return permissions.abi.Pack("permissionsOf", account)
}

// UnpackPermissionsOf is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x0aa582a3.
//
// Solidity: function permissionsOf(address account) view returns(uint256)
func (permissions *Permissions) UnpackPermissionsOf(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("permissionsOf", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackRestrictions is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xa077b298.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function restrictions() view returns(uint256)
func (permissions *Permissions) PackRestrictions() []byte {
	enc, err := permissions.abi.Pack("restrictions")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackRestrictions is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xa077b298.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function restrictions() view returns(uint256)
func (permissions *Permissions) TryPackRestrictions() ([]byte, error) {
	return permissions.abi.Pack("restrictions")
}

// UnpackRestrictions is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0xa077b298.
//
// Solidity: function restrictions() view returns(uint256)
func (permissions *Permissions) UnpackRestrictions(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("restrictions", data)
	if err != nil {
		return new(big.Int), err
	}
	out0 := abi.ConvertType(out[0], new(big.Int)).(*big.Int)
	return out0, nil
}

// PackRevoke is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xeac449d9.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function revoke(address account, uint256 flags) returns()
func (permissions *Permissions) PackRevoke(account common.Address, flags *big.Int) []byte {
	enc, err := permissions.abi.Pack("revoke", account, flags)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackRevoke is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xeac449d9.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function revoke(address account, uint256 flags) returns()
func (permissions *Permissions) TryPackRevoke(account common.Address, flags *big.Int) ([]byte, error) {
	return permissions.abi.Pack("revoke", account, flags)
}

// PackSetJudge is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xb157c5cd.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function setJudge(address judge_) returns()
func (permissions *Permissions) PackSetJudge(judge common.Address) []byte {
	enc, err := permissions.abi.Pack("setJudge", judge)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackSetJudge is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xb157c5cd.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function setJudge(address judge_) returns()
func (permissions *Permissions) TryPackSetJudge(judge common.Address) ([]byte, error) {
	return permissions.abi.Pack("setJudge", judge)
}

// PackSetPermissions is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xe19267ed.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function setPermissions(address account, uint256 flags) returns()
func (permissions *Permissions) PackSetPermissions(account common.Address, flags *big.Int) []byte {
	enc, err := permissions.abi.Pack("setPermissions", account, flags)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackSetPermissions is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xe19267ed.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function setPermissions(address account, uint256 flags) returns()
func (permissions *Permissions) TryPackSetPermissions(account common.Address, flags *big.Int) ([]byte, error) {
	return permissions.abi.Pack("setPermissions", account, flags)
}

// PackSetPermissionsBatch is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xd11ea906.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function setPermissionsBatch(address[] accounts, uint256[] flags) returns()
func (permissions *Permissions) PackSetPermissionsBatch(accounts []common.Address, flags []*big.Int) []byte {
	enc, err := permissions.abi.Pack("setPermissionsBatch", accounts, flags)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackSetPermissionsBatch is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xd11ea906.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function setPermissionsBatch(address[] accounts, uint256[] flags) returns()
func (permissions *Permissions) TryPackSetPermissionsBatch(accounts []common.Address, flags []*big.Int) ([]byte, error) {
	return permissions.abi.Pack("setPermissionsBatch", accounts, flags)
}

// PackSetRestrictions is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x4570ec44.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function setRestrictions(uint256 restrictions_) returns()
func (permissions *Permissions) PackSetRestrictions(restrictions *big.Int) []byte {
	enc, err := permissions.abi.Pack("setRestrictions", restrictions)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackSetRestrictions is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x4570ec44.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function setRestrictions(uint256 restrictions_) returns()
func (permissions *Permissions) TryPackSetRestrictions(restrictions *big.Int) ([]byte, error) {
	return permissions.abi.Pack("setRestrictions", restrictions)
}

// PermissionsAdministratorsDismissed represents a AdministratorsDismissed event raised by the Permissions contract.
type PermissionsAdministratorsDismissed struct {
	Raw *types.Log // Blockchain specific contextual infos
}

const PermissionsAdministratorsDismissedEventName = "AdministratorsDismissed"

// ContractEventName returns the user-defined event name.
func (PermissionsAdministratorsDismissed) ContractEventName() string {
	return PermissionsAdministratorsDismissedEventName
}

// UnpackAdministratorsDismissedEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event AdministratorsDismissed()
func (permissions *Permissions) UnpackAdministratorsDismissedEvent(log *types.Log) (*PermissionsAdministratorsDismissed, error) {
	event := "AdministratorsDismissed"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsAdministratorsDismissed)
	if len(log.Data) > 0 {
		if err := permissions.abi.UnpackIntoInterface(out, event, log.Data); err != nil {
			return nil, err
		}
	}
	var indexed abi.Arguments
	for _, arg := range permissions.abi.Events[event].Inputs {
		if arg.Indexed {
			indexed = append(indexed, arg)
		}
	}
	if err := abi.ParseTopics(out, indexed, log.Topics[1:]); err != nil {
		return nil, err
	}
	out.Raw = log
	return out, nil
}

// PermissionsJudgeChanged represents a JudgeChanged event raised by the Permissions contract.
type PermissionsJudgeChanged struct {
	PreviousJudge common.Address
	Judge         common.Address
	Administrator common.Address
	Raw           *types.Log // Blockchain specific contextual infos
}

const PermissionsJudgeChangedEventName = "JudgeChanged"

// ContractEventName returns the user-defined event name.
func (PermissionsJudgeChanged) ContractEventName() string {
	return PermissionsJudgeChangedEventName
}

// UnpackJudgeChangedEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event JudgeChanged(address previousJudge, address judge, address indexed administrator)
func (permissions *Permissions) UnpackJudgeChangedEvent(log *types.Log) (*PermissionsJudgeChanged, error) {
	event := "JudgeChanged"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsJudgeChanged)
	if len(log.Data) > 0 {
		if err := permissions.abi.UnpackIntoInterface(out, event, log.Data); err != nil {
			return nil, err
		}
	}
	var indexed abi.Arguments
	for _, arg := range permissions.abi.Events[event].Inputs {
		if arg.Indexed {
			indexed = append(indexed, arg)
		}
	}
	if err := abi.ParseTopics(out, indexed, log.Topics[1:]); err != nil {
		return nil, err
	}
	out.Raw = log
	return out, nil
}

// PermissionsMaxCodeSizeChanged represents a MaxCodeSizeChanged event raised by the Permissions contract.
type PermissionsMaxCodeSizeChanged struct {
	MaxCodeSize *big.Int
	Raw         *types.Log // Blockchain specific contextual infos
}

const PermissionsMaxCodeSizeChangedEventName = "MaxCodeSizeChanged"

// ContractEventName returns the user-defined event name.
func (PermissionsMaxCodeSizeChanged) ContractEventName() string {
	return PermissionsMaxCodeSizeChangedEventName
}

// UnpackMaxCodeSizeChangedEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event MaxCodeSizeChanged(uint256 maxCodeSize)
func (permissions *Permissions) UnpackMaxCodeSizeChangedEvent(log *types.Log) (*PermissionsMaxCodeSizeChanged, error) {
	event := "MaxCodeSizeChanged"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsMaxCodeSizeChanged)
	if len(log.Data) > 0 {
		if err := permissions.abi.UnpackIntoInterface(out, event, log.Data); err != nil {
			return nil, err
		}
	}
	var indexed abi.Arguments
	for _, arg := range permissions.abi.Events[event].Inputs {
		if arg.Indexed {
			indexed = append(indexed, arg)
		}
	}
	if err := abi.ParseTopics(out, indexed, log.Topics[1:]); err != nil {
		return nil, err
	}
	out.Raw = log
	return out, nil
}

// PermissionsPermissionsChanged represents a PermissionsChanged event raised by the Permissions contract.
type PermissionsPermissionsChanged struct {
	Account       common.Address
	PreviousFlags *big.Int
	Flags         *big.Int
	Administrator common.Address
	Raw           *types.Log // Blockchain specific contextual infos
}

const PermissionsPermissionsChangedEventName = "PermissionsChanged"

// ContractEventName returns the user-defined event name.
func (PermissionsPermissionsChanged) ContractEventName() string {
	return PermissionsPermissionsChangedEventName
}

// UnpackPermissionsChangedEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event PermissionsChanged(address indexed account, uint256 previousFlags, uint256 flags, address indexed administrator)
func (permissions *Permissions) UnpackPermissionsChangedEvent(log *types.Log) (*PermissionsPermissionsChanged, error) {
	event := "PermissionsChanged"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsPermissionsChanged)
	if len(log.Data) > 0 {
		if err := permissions.abi.UnpackIntoInterface(out, event, log.Data); err != nil {
			return nil, err
		}
	}
	var indexed abi.Arguments
	for _, arg := range permissions.abi.Events[event].Inputs {
		if arg.Indexed {
			indexed = append(indexed, arg)
		}
	}
	if err := abi.ParseTopics(out, indexed, log.Topics[1:]); err != nil {
		return nil, err
	}
	out.Raw = log
	return out, nil
}

// PermissionsRestrictionsChanged represents a RestrictionsChanged event raised by the Permissions contract.
type PermissionsRestrictionsChanged struct {
	PreviousRestrictions *big.Int
	Restrictions         *big.Int
	Administrator        common.Address
	Raw                  *types.Log // Blockchain specific contextual infos
}

const PermissionsRestrictionsChangedEventName = "RestrictionsChanged"

// ContractEventName returns the user-defined event name.
func (PermissionsRestrictionsChanged) ContractEventName() string {
	return PermissionsRestrictionsChangedEventName
}

// UnpackRestrictionsChangedEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event RestrictionsChanged(uint256 previousRestrictions, uint256 restrictions, address indexed administrator)
func (permissions *Permissions) UnpackRestrictionsChangedEvent(log *types.Log) (*PermissionsRestrictionsChanged, error) {
	event := "RestrictionsChanged"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsRestrictionsChanged)
	if len(log.Data) > 0 {
		if err := permissions.abi.UnpackIntoInterface(out, event, log.Data); err != nil {
			return nil, err
		}
	}
	var indexed abi.Arguments
	for _, arg := range permissions.abi.Events[event].Inputs {
		if arg.Indexed {
			indexed = append(indexed, arg)
		}
	}
	if err := abi.ParseTopics(out, indexed, log.Topics[1:]); err != nil {
		return nil, err
	}
	out.Raw = log
	return out, nil
}

// UnpackError attempts to decode the provided error data using user-defined
// error definitions.
func (permissions *Permissions) UnpackError(raw []byte) (any, error) {
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsAdministratorMustSend"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsAdministratorMustSendError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsInvalidAccount"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsInvalidAccountError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsInvalidBatch"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsInvalidBatchError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsInvalidFlags"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsInvalidFlagsError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsInvalidJudge"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsInvalidJudgeError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsInvalidRestrictions"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsInvalidRestrictionsError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsLastAdministrator"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsLastAdministratorError(raw[4:])
	}
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsUnauthorizedAccount"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsUnauthorizedAccountError(raw[4:])
	}
	return nil, errors.New("Unknown error")
}

// PermissionsPermissionsAdministratorMustSend represents a PermissionsAdministratorMustSend error raised by the Permissions contract.
type PermissionsPermissionsAdministratorMustSend struct {
	Account common.Address
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsAdministratorMustSend(address account)
func PermissionsPermissionsAdministratorMustSendErrorID() common.Hash {
	return common.HexToHash("0xe2ceb249365779b6606374212078f876b80559ee6f007396ddded87c84a0a6a6")
}

// UnpackPermissionsAdministratorMustSendError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsAdministratorMustSend(address account)
func (permissions *Permissions) UnpackPermissionsAdministratorMustSendError(raw []byte) (*PermissionsPermissionsAdministratorMustSend, error) {
	out := new(PermissionsPermissionsAdministratorMustSend)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsAdministratorMustSend", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsInvalidAccount represents a PermissionsInvalidAccount error raised by the Permissions contract.
type PermissionsPermissionsInvalidAccount struct {
	Account common.Address
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsInvalidAccount(address account)
func PermissionsPermissionsInvalidAccountErrorID() common.Hash {
	return common.HexToHash("0xb78f2f6af9d7a8f82da2fc5d4b2cc14644109c84a31b4b83c0b5f90f736dddae")
}

// UnpackPermissionsInvalidAccountError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsInvalidAccount(address account)
func (permissions *Permissions) UnpackPermissionsInvalidAccountError(raw []byte) (*PermissionsPermissionsInvalidAccount, error) {
	out := new(PermissionsPermissionsInvalidAccount)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsInvalidAccount", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsInvalidBatch represents a PermissionsInvalidBatch error raised by the Permissions contract.
type PermissionsPermissionsInvalidBatch struct {
	Accounts *big.Int
	Flags    *big.Int
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsInvalidBatch(uint256 accounts, uint256 flags)
func PermissionsPermissionsInvalidBatchErrorID() common.Hash {
	return common.HexToHash("0xc3ebbbb85ad9b55f524773e8c73d0875a697c32ca200bd9f2ea453c5868698ef")
}

// UnpackPermissionsInvalidBatchError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsInvalidBatch(uint256 accounts, uint256 flags)
func (permissions *Permissions) UnpackPermissionsInvalidBatchError(raw []byte) (*PermissionsPermissionsInvalidBatch, error) {
	out := new(PermissionsPermissionsInvalidBatch)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsInvalidBatch", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsInvalidFlags represents a PermissionsInvalidFlags error raised by the Permissions contract.
type PermissionsPermissionsInvalidFlags struct {
	Flags *big.Int
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsInvalidFlags(uint256 flags)
func PermissionsPermissionsInvalidFlagsErrorID() common.Hash {
	return common.HexToHash("0x2658ad0ae889768c78dd9cd497b3e198c21cf2edb02e75c8bc25c2250cb74ac4")
}

// UnpackPermissionsInvalidFlagsError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsInvalidFlags(uint256 flags)
func (permissions *Permissions) UnpackPermissionsInvalidFlagsError(raw []byte) (*PermissionsPermissionsInvalidFlags, error) {
	out := new(PermissionsPermissionsInvalidFlags)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsInvalidFlags", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsInvalidJudge represents a PermissionsInvalidJudge error raised by the Permissions contract.
type PermissionsPermissionsInvalidJudge struct {
	Judge common.Address
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsInvalidJudge(address judge)
func PermissionsPermissionsInvalidJudgeErrorID() common.Hash {
	return common.HexToHash("0xf63facd46093f75a41ba069d0f7b5c968de03f672743df46764c933e31157fca")
}

// UnpackPermissionsInvalidJudgeError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsInvalidJudge(address judge)
func (permissions *Permissions) UnpackPermissionsInvalidJudgeError(raw []byte) (*PermissionsPermissionsInvalidJudge, error) {
	out := new(PermissionsPermissionsInvalidJudge)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsInvalidJudge", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsInvalidRestrictions represents a PermissionsInvalidRestrictions error raised by the Permissions contract.
type PermissionsPermissionsInvalidRestrictions struct {
	Restrictions *big.Int
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsInvalidRestrictions(uint256 restrictions)
func PermissionsPermissionsInvalidRestrictionsErrorID() common.Hash {
	return common.HexToHash("0xec22200e968989801270a08d417a5de957787638b9bb58d38ed6dcba2cafcc0f")
}

// UnpackPermissionsInvalidRestrictionsError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsInvalidRestrictions(uint256 restrictions)
func (permissions *Permissions) UnpackPermissionsInvalidRestrictionsError(raw []byte) (*PermissionsPermissionsInvalidRestrictions, error) {
	out := new(PermissionsPermissionsInvalidRestrictions)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsInvalidRestrictions", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsLastAdministrator represents a PermissionsLastAdministrator error raised by the Permissions contract.
type PermissionsPermissionsLastAdministrator struct {
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsLastAdministrator()
func PermissionsPermissionsLastAdministratorErrorID() common.Hash {
	return common.HexToHash("0xbd38962bfc95f687892dd5ccc447ffd6169c6b3c3f6a34446ef730a4e7d0cff8")
}

// UnpackPermissionsLastAdministratorError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsLastAdministrator()
func (permissions *Permissions) UnpackPermissionsLastAdministratorError(raw []byte) (*PermissionsPermissionsLastAdministrator, error) {
	out := new(PermissionsPermissionsLastAdministrator)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsLastAdministrator", raw); err != nil {
		return nil, err
	}
	return out, nil
}

// PermissionsPermissionsUnauthorizedAccount represents a PermissionsUnauthorizedAccount error raised by the Permissions contract.
type PermissionsPermissionsUnauthorizedAccount struct {
	Account common.Address
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsUnauthorizedAccount(address account)
func PermissionsPermissionsUnauthorizedAccountErrorID() common.Hash {
	return common.HexToHash("0x9de3b054eab2176cb7e144fdb16c6e5d79a8646134a57345b3d4da217465d063")
}

// UnpackPermissionsUnauthorizedAccountError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsUnauthorizedAccount(address account)
func (permissions *Permissions) UnpackPermissionsUnauthorizedAccountError(raw []byte) (*PermissionsPermissionsUnauthorizedAccount, error) {
	out := new(PermissionsPermissionsUnauthorizedAccount)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsUnauthorizedAccount", raw); err != nil {
		return nil, err
	}
	return out, nil
}
