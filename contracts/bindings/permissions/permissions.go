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

// PermissionsAssignment is an auto generated low-level Go binding around an user-defined struct.
type PermissionsAssignment struct {
	Account      common.Address
	Flags        uint64
	Organisation string
}

// PermissionsChange is an auto generated low-level Go binding around an user-defined struct.
type PermissionsChange struct {
	BlockNumber      uint64
	Index            uint64
	MaxCodeSize      uint64
	DismissesAll     bool
	Dismissed        []common.Address
	Handovers        []PermissionsHandover
	Assignments      []PermissionsAssignment
	Administrators   []common.Address
	SetsRestrictions bool
	Restrictions     uint64
	SetsJudge        bool
	Judge            common.Address
}

// PermissionsHandover is an auto generated low-level Go binding around an user-defined struct.
type PermissionsHandover struct {
	From    string
	To      string
	Revokes bool
}

// PermissionsMetaData contains all meta data concerning the Permissions contract.
var PermissionsMetaData = bind.MetaData{
	ABI: "[{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"PermissionsAdministratorMustSend\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"string\",\"name\":\"organisation\",\"type\":\"string\"}],\"name\":\"PermissionsForeignAccount\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"PermissionsInvalidAccount\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"accounts\",\"type\":\"uint256\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"PermissionsInvalidBatch\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"PermissionsInvalidFlags\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"judge\",\"type\":\"address\"}],\"name\":\"PermissionsInvalidJudge\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"restrictions\",\"type\":\"uint256\"}],\"name\":\"PermissionsInvalidRestrictions\",\"type\":\"error\"},{\"inputs\":[],\"name\":\"PermissionsLastAdministrator\",\"type\":\"error\"},{\"inputs\":[],\"name\":\"PermissionsNeedsNetwork\",\"type\":\"error\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"PermissionsUnauthorizedAccount\",\"type\":\"error\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":true,\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"indexed\":false,\"internalType\":\"string\",\"name\":\"organisation\",\"type\":\"string\"}],\"name\":\"AccountAssigned\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"string\",\"name\":\"from\",\"type\":\"string\"},{\"indexed\":false,\"internalType\":\"string\",\"name\":\"to\",\"type\":\"string\"},{\"indexed\":false,\"internalType\":\"bool\",\"name\":\"revoked\",\"type\":\"bool\"}],\"name\":\"AccountsHandedOver\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[],\"name\":\"AdministratorsDismissed\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"address\",\"name\":\"previousJudge\",\"type\":\"address\"},{\"indexed\":false,\"internalType\":\"address\",\"name\":\"judge\",\"type\":\"address\"},{\"indexed\":true,\"internalType\":\"address\",\"name\":\"administrator\",\"type\":\"address\"}],\"name\":\"JudgeChanged\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"maxCodeSize\",\"type\":\"uint256\"}],\"name\":\"MaxCodeSizeChanged\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":true,\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"previousFlags\",\"type\":\"uint256\"},{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"},{\"indexed\":true,\"internalType\":\"address\",\"name\":\"administrator\",\"type\":\"address\"}],\"name\":\"PermissionsChanged\",\"type\":\"event\"},{\"anonymous\":false,\"inputs\":[{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"previousRestrictions\",\"type\":\"uint256\"},{\"indexed\":false,\"internalType\":\"uint256\",\"name\":\"restrictions\",\"type\":\"uint256\"},{\"indexed\":true,\"internalType\":\"address\",\"name\":\"administrator\",\"type\":\"address\"}],\"name\":\"RestrictionsChanged\",\"type\":\"event\"},{\"inputs\":[],\"name\":\"ADMINISTER\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"ADMINISTER_OWN\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"DEPLOY\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"FACTORY\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"RESTRICT_DEPLOY\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"RESTRICT_SEND\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"SEND\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"administrators\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"components\":[{\"internalType\":\"uint64\",\"name\":\"blockNumber\",\"type\":\"uint64\"},{\"internalType\":\"uint64\",\"name\":\"index\",\"type\":\"uint64\"},{\"internalType\":\"uint64\",\"name\":\"maxCodeSize\",\"type\":\"uint64\"},{\"internalType\":\"bool\",\"name\":\"dismissesAll\",\"type\":\"bool\"},{\"internalType\":\"address[]\",\"name\":\"dismissed\",\"type\":\"address[]\"},{\"components\":[{\"internalType\":\"string\",\"name\":\"from\",\"type\":\"string\"},{\"internalType\":\"string\",\"name\":\"to\",\"type\":\"string\"},{\"internalType\":\"bool\",\"name\":\"revokes\",\"type\":\"bool\"}],\"internalType\":\"structPermissions.Handover[]\",\"name\":\"handovers\",\"type\":\"tuple[]\"},{\"components\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint64\",\"name\":\"flags\",\"type\":\"uint64\"},{\"internalType\":\"string\",\"name\":\"organisation\",\"type\":\"string\"}],\"internalType\":\"structPermissions.Assignment[]\",\"name\":\"assignments\",\"type\":\"tuple[]\"},{\"internalType\":\"address[]\",\"name\":\"administrators\",\"type\":\"address[]\"},{\"internalType\":\"bool\",\"name\":\"setsRestrictions\",\"type\":\"bool\"},{\"internalType\":\"uint64\",\"name\":\"restrictions\",\"type\":\"uint64\"},{\"internalType\":\"bool\",\"name\":\"setsJudge\",\"type\":\"bool\"},{\"internalType\":\"address\",\"name\":\"judge\",\"type\":\"address\"}],\"internalType\":\"structPermissions.Change\",\"name\":\"change\",\"type\":\"tuple\"}],\"name\":\"applyChange\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"grant\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"isAdmin\",\"outputs\":[{\"internalType\":\"bool\",\"name\":\"\",\"type\":\"bool\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"judge\",\"outputs\":[{\"internalType\":\"address\",\"name\":\"\",\"type\":\"address\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"mayDeploy\",\"outputs\":[{\"internalType\":\"bool\",\"name\":\"\",\"type\":\"bool\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"maySend\",\"outputs\":[{\"internalType\":\"bool\",\"name\":\"\",\"type\":\"bool\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"organisationOf\",\"outputs\":[{\"internalType\":\"string\",\"name\":\"\",\"type\":\"string\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"}],\"name\":\"permissionsOf\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[],\"name\":\"restrictions\",\"outputs\":[{\"internalType\":\"uint256\",\"name\":\"\",\"type\":\"uint256\"}],\"stateMutability\":\"view\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"revoke\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"judge_\",\"type\":\"address\"}],\"name\":\"setJudge\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address\",\"name\":\"account\",\"type\":\"address\"},{\"internalType\":\"uint256\",\"name\":\"flags\",\"type\":\"uint256\"}],\"name\":\"setPermissions\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"address[]\",\"name\":\"accounts\",\"type\":\"address[]\"},{\"internalType\":\"uint256[]\",\"name\":\"flags\",\"type\":\"uint256[]\"}],\"name\":\"setPermissionsBatch\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"},{\"inputs\":[{\"internalType\":\"uint256\",\"name\":\"restrictions_\",\"type\":\"uint256\"}],\"name\":\"setRestrictions\",\"outputs\":[],\"stateMutability\":\"nonpayable\",\"type\":\"function\"}]",
	ID:  "Permissions",
	Bin: "0x6080604052348015600e575f5ffd5b506117ce8061001c5f395ff3fe608060405234801561000f575f5ffd5b5060043610610179575f3560e01c80635ee0d95d116100d2578063b157c5cd11610088578063e19267ed11610063578063e19267ed146102c0578063eac449d9146102d3578063eb16a3721461025c575f5ffd5b8063b157c5cd14610292578063d11ea906146102a5578063e0b35266146102b8575f5ffd5b8063a077b298116100b8578063a077b29814610277578063a479fa941461027f578063b05f195c146101ab575f5ffd5b80635ee0d95d1461025c5780636370920e14610264575f5ffd5b80632dd310001161013257806350c52c561161010d57806350c52c561461021b57806356e54f591461022e578063573255f414610241575f5ffd5b80632dd31000146101de578063383bce6a146101e65780634570ec4414610206575f5ffd5b80631f5e1334116101625780631f5e1334146101ab5780631f622506146101b357806324d7806c146101bb575f5ffd5b80630aa582a31461017d57806316bc2e8a146101a3575b5f5ffd5b61019061018b36600461128c565b6102e6565b6040519081526020015b60405180910390f35b610190600481565b610190600181565b610190601081565b6101ce6101c936600461128c565b6103cd565b604051901515815260200161019a565b610190600881565b6101f96101f436600461128c565b6103e2565b60405161019a91906112ac565b6102196102143660046112e1565b610491565b005b6101ce61022936600461128c565b6104c7565b6101ce61023c36600461128c565b6104e7565b6004546040516001600160a01b03909116815260200161019a565b610190600281565b6102196102723660046112f8565b610500565b600254610190565b61021961028d366004611320565b610559565b6102196102a036600461128c565b610913565b6102196102b33660046113a0565b6109a8565b600154610190565b6102196102ce3660046112f8565b610a92565b6102196102e13660046112f8565b610aac565b6001600160a01b0381165f90815260208190526040812054601f811660048216158015906103235750600554604083901c67ffffffffffffffff16145b1561032f579392505050565b6001600160a01b0384165f908152602081815260408083205460801c67ffffffffffffffff16835260089091529020805468010000000000000000900460ff16806103b45750805467ffffffffffffffff16158015906103b45750805467ffffffffffffffff165f9081526008602052604090205468010000000000000000900460ff165b6103c25760041982166103c4565b5f5b95945050505050565b5f60046103d9836102e6565b16151592915050565b606060085f6103f384600754610ad9565b81526020019081526020015f20600101805461040e9061140c565b80601f016020809104026020016040519081016040528092919081815260200182805461043a9061140c565b80156104855780601f1061045c57610100808354040283529160200191610485565b820191905f5260205f20905b81548152906001019060200180831161046857829003601f168201915b50505050509050919050565b600461049b610b88565b165f036104bb576040516306c7bfe960e51b815260040160405180910390fd5b6104c481610bbc565b50565b5f6001600254165f14806104e1575060016103d9836102e6565b92915050565b5f60028054165f14806104e1575060026103d9836102e6565b6001541515610529610510610b88565b8461051a85610c4d565b610523876102e6565b17610c91565b8080156105365750600154155b156105545760405163bd38962b60e01b815260040160405180910390fd5b505050565b3273fffffffffffffffffffffffffffffffffffffffe1461059457604051632778ec1560e21b81523360048201526024015b60405180910390fd5b6105a46060820160408301611444565b67ffffffffffffffff161561061e576105c36060820160408301611444565b67ffffffffffffffff166003557fc99a70418d22f529a0ee448d44a8af2cb8af33f72f756d89143dd28edb9bb7196106016060830160408401611444565b60405167ffffffffffffffff909116815260200160405180910390a15b61062e608082016060830161146b565b156106735760055f81546106419061149e565b909155505f60018190556040517f573cdf62b11ca3750502e25cb9cea2490efc0c194884e3383e57371afcea135b9190a15b5f5b61068260808301836114b6565b9050811015610717575f61069960808401846114b6565b838181106106a9576106a96114fc565b90506020020160208101906106be919061128c565b90505f6106ca826102e6565b9050801561070d576001600160a01b0382165f9081526020819052604090205461070d90839060141984169060801c67ffffffffffffffff16610e50565b610e50565b5050600101610675565b505f5b61072760a08301836114b6565b905081101561076f5761076761074060a08401846114b6565b83818110610750576107506114fc565b90506020028101906107629190611510565b610fea565b60010161071a565b505f5b61077f60c08301836114b6565b9050811015610802573661079660c08401846114b6565b838181106107a6576107a66114fc565b90506020028101906107b89190611510565b90506107f96107ca602083018361128c565b6107da6040840160208501611444565b67ffffffffffffffff166107086107f4604086018661152e565b61113d565b50600101610772565b505f5b61081260e08301836114b6565b90508110156108a6575f61082960e08401846114b6565b83818110610839576108396114fc565b905060200201602081019061084e919061128c565b90505f61085a826102e6565b905061089c82600583178315610894576001600160a01b0385165f9081526020819052604090205460801c67ffffffffffffffff16610e50565b600754610e50565b5050600101610805565b506108b96101208201610100830161146b565b156108e2576108e26108d361014083016101208401611444565b67ffffffffffffffff16610bbc565b6108f46101608201610140830161146b565b156104c4576104c461090e6101808301610160840161128c565b6111d5565b600461091d610b88565b165f0361093d576040516306c7bfe960e51b815260040160405180910390fd5b6001600160a01b0381161580159061095d57506001600160a01b0381163b155b1561099f576040517ff63facd40000000000000000000000000000000000000000000000000000000081526001600160a01b038216600482015260240161058b565b6104c4816111d5565b60015415155f6109b6610b88565b90508483146109fb576040517fc3ebbbb8000000000000000000000000000000000000000000000000000000008152600481018690526024810184905260440161058b565b5f5b85811015610a5e57610a5682888884818110610a1b57610a1b6114fc565b9050602002016020810190610a30919061128c565b610a51888886818110610a4557610a456114fc565b90506020020135610c4d565b610c91565b6001016109fd565b5050808015610a6d5750600154155b15610a8b5760405163bd38962b60e01b815260040160405180910390fd5b5050505050565b6001541515610529610aa2610b88565b84610a5185610c4d565b6001541515610529610abc610b88565b846010610ac886610c4d565b1719610ad3876102e6565b16610c91565b6001600160a01b0382165f908152602081905260408120548103610afe5750806104e1565b6001600160a01b0383165f9081526020819052604090205460801c67ffffffffffffffff1690505b5f8181526008602052604090205467ffffffffffffffff1615610b60575f9081526008602052604090205467ffffffffffffffff16610b26565b5f8181526008602052604090205468010000000000000000900460ff16156104e15750919050565b5f610b92336102e6565b9050601481165f03610bb957604051632778ec1560e21b815233600482015260240161058b565b90565b600319811615610bfb576040517fec22200e0000000000000000000000000000000000000000000000000000000081526004810182905260240161058b565b600254808203610c09575050565b6002829055604080518281526020810184905233917f4176f910f35c54f8e165cff11f9a6af69579f5a560d6c51444503f096e02c411910160405180910390a25050565b5f600f19821615610c8d576040517f2658ad0a0000000000000000000000000000000000000000000000000000000081526004810183905260240161058b565b5090565b6001600160a01b038216610cdc576040517fb78f2f6a0000000000000000000000000000000000000000000000000000000081526001600160a01b038316600482015260240161058b565b5f610ce6836102e6565b90505f601085165f03610cfb57600754610d18565b335f9081526020819052604090205460801c67ffffffffffffffff165b90505f610d258583610ad9565b9050600486165f03610db757818114610d81578460085f8381526020019081526020015f206001016040517fa621124800000000000000000000000000000000000000000000000000000000815260040161058b9291906115f0565b838317600416151580610d9957508219841660081615155b15610db7576040516306c7bfe960e51b815260040160405180910390fd5b828403610dc657505050505050565b6010831615610de8576040516306c7bfe960e51b815260040160405180910390fd5b6004841615801590610dfb575060018416155b15610e3d576040517fe2ceb2490000000000000000000000000000000000000000000000000000000081526001600160a01b038616600482015260240161058b565b610e48858583610e50565b505050505050565b5f610e5a846102e6565b6001600160a01b0385165f9081526020819052604090205490915060801c67ffffffffffffffff168214610edd57836001600160a01b03167fe89570e9499489e11a352b5bde2dfbd8d9fa7912b34b6e89a894d2ddd7d0d08360085f8581526020019081526020015f20600101604051610ed49190611619565b60405180910390a25b600554608083901b9060401b8415610ef55784610f10565b78010000000000000000000000000000000000000000000000005b6001600160a01b0387165f9081526020819052604090209117919091179055808303610f3c5750505050565b60048181161515908416158015908190610f54575081155b15610f6c5760015f8154610f679061149e565b909155505b818015610f77575080155b8015610f84575060015415155b15610f9c5760015f8154610f979061162b565b909155505b604080518481526020810187905233916001600160a01b038916917f3a7eb4c57d65888f6d17d7cb6d440a968e90eae88d711397eecac465f029c63b910160405180910390a3505050505050565b5f600881610ffb6107f4858061152e565b815260208101919091526040015f209050611016828061152e565b90505f036110395760065f815461102c9061149e565b9182905550600755611065565b6009611045838061152e565b604051611053929190611640565b90815260200160405180910390205f90555b611072602083018361152e565b1590506110a7576110896107f4602084018461152e565b815467ffffffffffffffff191667ffffffffffffffff919091161781555b6110b7606083016040840161146b565b8154901515680100000000000000000268ff0000000000000000199091161781557fc74d500d461685770f0ec5e6c75620c115809c6cd4f297a4ef530955baf87477611103838061152e565b611110602086018661152e565b611120606088016040890161146b565b604051611131959493929190611677565b60405180910390a15050565b5f81810361114e57506007546104e1565b60098383604051611160929190611640565b9081526020016040518091039020549050805f036104e15760065f81546111869061149e565b9190508190556009848460405161119e929190611640565b90815260408051602092819003830190208390555f838152600890925290209091506001016111ce838583611714565b5092915050565b6004546001600160a01b03908116908216036111ee5750565b600454604080516001600160a01b039283168152918316602083015233917f3d10f26bcdf8cef8844c138cdcb85bacd5de9f1af4c71f37ec31f82c5fd5d008910160405180910390a2600480547fffffffffffffffffffffffff0000000000000000000000000000000000000000166001600160a01b0392909216919091179055565b80356001600160a01b0381168114611287575f5ffd5b919050565b5f6020828403121561129c575f5ffd5b6112a582611271565b9392505050565b602081525f82518060208401528060208501604085015e5f604082850101526040601f19601f83011684010191505092915050565b5f602082840312156112f1575f5ffd5b5035919050565b5f5f60408385031215611309575f5ffd5b61131283611271565b946020939093013593505050565b5f60208284031215611330575f5ffd5b813567ffffffffffffffff811115611346575f5ffd5b820161018081850312156112a5575f5ffd5b5f5f83601f840112611368575f5ffd5b50813567ffffffffffffffff81111561137f575f5ffd5b6020830191508360208260051b8501011115611399575f5ffd5b9250929050565b5f5f5f5f604085870312156113b3575f5ffd5b843567ffffffffffffffff8111156113c9575f5ffd5b6113d587828801611358565b909550935050602085013567ffffffffffffffff8111156113f4575f5ffd5b61140087828801611358565b95989497509550505050565b600181811c9082168061142057607f821691505b60208210810361143e57634e487b7160e01b5f52602260045260245ffd5b50919050565b5f60208284031215611454575f5ffd5b813567ffffffffffffffff811681146112a5575f5ffd5b5f6020828403121561147b575f5ffd5b813580151581146112a5575f5ffd5b634e487b7160e01b5f52601160045260245ffd5b5f600182016114af576114af61148a565b5060010190565b5f5f8335601e198436030181126114cb575f5ffd5b83018035915067ffffffffffffffff8211156114e5575f5ffd5b6020019150600581901b3603821315611399575f5ffd5b634e487b7160e01b5f52603260045260245ffd5b5f8235605e19833603018112611524575f5ffd5b9190910192915050565b5f5f8335601e19843603018112611543575f5ffd5b83018035915067ffffffffffffffff82111561155d575f5ffd5b602001915036819003821315611399575f5ffd5b5f815461157d8161140c565b80855260018216801561159757600181146115b3576115e7565b60ff1983166020870152602082151560051b87010193506115e7565b845f5260205f205f5b838110156115de5781546020828a0101526001820191506020810190506115bc565b87016020019450505b50505092915050565b6001600160a01b0383168152604060208201525f6116116040830184611571565b949350505050565b602081525f6112a56020830184611571565b5f816116395761163961148a565b505f190190565b818382375f9101908152919050565b81835281816020850137505f828201602090810191909152601f909101601f19169091010190565b606081525f61168a60608301878961164f565b828103602084015261169d81868861164f565b91505082151560408301529695505050505050565b634e487b7160e01b5f52604160045260245ffd5b601f821115610554578282111561055457805f5260205f20601f840160051c60208510156116f157505f5b90810190601f840160051c035f5b81811015610e48575f838201556001016116ff565b67ffffffffffffffff83111561172c5761172c6116b2565b6117408361173a835461140c565b836116c6565b5f601f841160018114611771575f851561175a5750838201355b5f19600387901b1c1916600186901b178355610a8b565b5f83815260208120601f198716915b828110156117a05786850135825560209485019460019092019101611780565b50868210156117bc575f1960f88860031b161c19848701351681555b505060018560011b018355505050505056",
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

// PackADMINISTEROWN is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x1f622506.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function ADMINISTER_OWN() view returns(uint256)
func (permissions *Permissions) PackADMINISTEROWN() []byte {
	enc, err := permissions.abi.Pack("ADMINISTER_OWN")
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackADMINISTEROWN is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x1f622506.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function ADMINISTER_OWN() view returns(uint256)
func (permissions *Permissions) TryPackADMINISTEROWN() ([]byte, error) {
	return permissions.abi.Pack("ADMINISTER_OWN")
}

// UnpackADMINISTEROWN is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x1f622506.
//
// Solidity: function ADMINISTER_OWN() view returns(uint256)
func (permissions *Permissions) UnpackADMINISTEROWN(data []byte) (*big.Int, error) {
	out, err := permissions.abi.Unpack("ADMINISTER_OWN", data)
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
// the contract method with ID 0xa479fa94.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function applyChange((uint64,uint64,uint64,bool,address[],(string,string,bool)[],(address,uint64,string)[],address[],bool,uint64,bool,address) change) returns()
func (permissions *Permissions) PackApplyChange(change PermissionsChange) []byte {
	enc, err := permissions.abi.Pack("applyChange", change)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackApplyChange is the Go binding used to pack the parameters required for calling
// the contract method with ID 0xa479fa94.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function applyChange((uint64,uint64,uint64,bool,address[],(string,string,bool)[],(address,uint64,string)[],address[],bool,uint64,bool,address) change) returns()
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

// PackOrganisationOf is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x383bce6a.  This method will panic if any
// invalid/nil inputs are passed.
//
// Solidity: function organisationOf(address account) view returns(string)
func (permissions *Permissions) PackOrganisationOf(account common.Address) []byte {
	enc, err := permissions.abi.Pack("organisationOf", account)
	if err != nil {
		panic(err)
	}
	return enc
}

// TryPackOrganisationOf is the Go binding used to pack the parameters required for calling
// the contract method with ID 0x383bce6a.  This method will return an error
// if any inputs are invalid/nil.
//
// Solidity: function organisationOf(address account) view returns(string)
func (permissions *Permissions) TryPackOrganisationOf(account common.Address) ([]byte, error) {
	return permissions.abi.Pack("organisationOf", account)
}

// UnpackOrganisationOf is the Go binding that unpacks the parameters returned
// from invoking the contract method with ID 0x383bce6a.
//
// Solidity: function organisationOf(address account) view returns(string)
func (permissions *Permissions) UnpackOrganisationOf(data []byte) (string, error) {
	out, err := permissions.abi.Unpack("organisationOf", data)
	if err != nil {
		return *new(string), err
	}
	out0 := *abi.ConvertType(out[0], new(string)).(*string)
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

// PermissionsAccountAssigned represents a AccountAssigned event raised by the Permissions contract.
type PermissionsAccountAssigned struct {
	Account      common.Address
	Organisation string
	Raw          *types.Log // Blockchain specific contextual infos
}

const PermissionsAccountAssignedEventName = "AccountAssigned"

// ContractEventName returns the user-defined event name.
func (PermissionsAccountAssigned) ContractEventName() string {
	return PermissionsAccountAssignedEventName
}

// UnpackAccountAssignedEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event AccountAssigned(address indexed account, string organisation)
func (permissions *Permissions) UnpackAccountAssignedEvent(log *types.Log) (*PermissionsAccountAssigned, error) {
	event := "AccountAssigned"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsAccountAssigned)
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

// PermissionsAccountsHandedOver represents a AccountsHandedOver event raised by the Permissions contract.
type PermissionsAccountsHandedOver struct {
	From    string
	To      string
	Revoked bool
	Raw     *types.Log // Blockchain specific contextual infos
}

const PermissionsAccountsHandedOverEventName = "AccountsHandedOver"

// ContractEventName returns the user-defined event name.
func (PermissionsAccountsHandedOver) ContractEventName() string {
	return PermissionsAccountsHandedOverEventName
}

// UnpackAccountsHandedOverEvent is the Go binding that unpacks the event data emitted
// by contract.
//
// Solidity: event AccountsHandedOver(string from, string to, bool revoked)
func (permissions *Permissions) UnpackAccountsHandedOverEvent(log *types.Log) (*PermissionsAccountsHandedOver, error) {
	event := "AccountsHandedOver"
	if len(log.Topics) == 0 {
		return nil, bind.ErrNoEventSignature
	}
	if log.Topics[0] != permissions.abi.Events[event].ID {
		return nil, bind.ErrEventSignatureMismatch
	}
	out := new(PermissionsAccountsHandedOver)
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
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsForeignAccount"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsForeignAccountError(raw[4:])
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
	if bytes.Equal(raw[:4], permissions.abi.Errors["PermissionsNeedsNetwork"].ID.Bytes()[:4]) {
		return permissions.UnpackPermissionsNeedsNetworkError(raw[4:])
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

// PermissionsPermissionsForeignAccount represents a PermissionsForeignAccount error raised by the Permissions contract.
type PermissionsPermissionsForeignAccount struct {
	Account      common.Address
	Organisation string
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsForeignAccount(address account, string organisation)
func PermissionsPermissionsForeignAccountErrorID() common.Hash {
	return common.HexToHash("0xa6211248ded7de2316a4db72896e3385d488333a3d7e72c926be741e58b5ea49")
}

// UnpackPermissionsForeignAccountError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsForeignAccount(address account, string organisation)
func (permissions *Permissions) UnpackPermissionsForeignAccountError(raw []byte) (*PermissionsPermissionsForeignAccount, error) {
	out := new(PermissionsPermissionsForeignAccount)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsForeignAccount", raw); err != nil {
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

// PermissionsPermissionsNeedsNetwork represents a PermissionsNeedsNetwork error raised by the Permissions contract.
type PermissionsPermissionsNeedsNetwork struct {
}

// ErrorID returns the hash of canonical representation of the error's signature.
//
// Solidity: error PermissionsNeedsNetwork()
func PermissionsPermissionsNeedsNetworkErrorID() common.Hash {
	return common.HexToHash("0xd8f7fd20f3c86b6aa3b2fdcdd03b0f742a9000c94308309e9f87bb4b7e6582d4")
}

// UnpackPermissionsNeedsNetworkError is the Go binding used to decode the provided
// error data into the corresponding Go error struct.
//
// Solidity: error PermissionsNeedsNetwork()
func (permissions *Permissions) UnpackPermissionsNeedsNetworkError(raw []byte) (*PermissionsPermissionsNeedsNetwork, error) {
	out := new(PermissionsPermissionsNeedsNetwork)
	if err := permissions.abi.UnpackIntoInterface(out, "PermissionsNeedsNetwork", raw); err != nil {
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
