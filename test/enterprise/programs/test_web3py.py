"""Runs web3.py's own integration modules against the development chain at LEDGERD_URL. This file has the fixtures that they need."""
import importlib
import os

import pytest
from web3 import HTTPProvider, Web3
from web3._utils import module_testing
from web3._utils.module_testing.utils import RequestMocker

web3 = Web3(HTTPProvider(os.environ["LEDGERD_URL"]))
eth = web3.eth
account = eth.accounts[0]


def constant(name, value):
    globals()[name] = pytest.fixture(name=name)(lambda: value)


def deploy(name, module):
    data = getattr(importlib.import_module("web3._utils.contract_sources.contract_data." + module), module.upper() + "_DATA")
    receipt = eth.wait_for_transaction_receipt(eth.contract(**data).constructor().transact({"from": account}))
    contract = eth.contract(receipt.contractAddress, **data)
    constant(name, contract)
    constant(name + "_address", contract.address)
    constant(name + "_deploy_txn_hash", receipt.transactionHash.to_0x_hex())
    return contract


def mined(hash_name, block_name, tx):
    constant(hash_name, tx.to_0x_hex())
    constant(block_name, eth.get_block(eth.wait_for_transaction_receipt(tx).blockHash))


for name in "math_contract", "revert_contract", "panic_errors_contract", "storage_contract":
    deploy(name, name)
deploy("offchain_lookup_contract", "offchain_lookup")
emitter, LOG_DOUBLE_WITH_INDEX = deploy("emitter_contract", "emitter_contract"), 9
mined("txn_hash_with_log", "block_with_txn_with_log", emitter.functions.logDouble(LOG_DOUBLE_WITH_INDEX, 12345, 54321).transact({"from": account}))
web3.manager.request_blocking("evm_mine", [])
constant("empty_block", eth.get_block("latest"))
mined("mined_txn_hash", "block_with_txn", eth.send_transaction({"from": account, "to": account, "value": 1, "gas": 21000}))
constant("w3", web3)
constant("keyfile_account_address", account)
constant("keyfile_account_address_dual_type", account)
constant("keyfile_account_pkey", os.environ["LEDGERD_KEY"])
constant("request_mocker", RequestMocker)
constant("skip_if_testrpc", lambda w3: None)

# The tests that must fail, with the reasons.
DIFFERENCES = {
    "test_eth_getBlockByHash_pending": "the pending block has a hash, as the specification wants",
    "test_invalid_eth_sign_typed_data": "web3.py expects go-ethereum to fail it too",
    **{"test_eth_sign_transaction" + variant: "dev returns only the bytes, as Anvil does" for variant in ("", "_legacy", "_hex_fees", "_ens_names")},
}


@pytest.fixture(autouse=True)
def mining(request):
    """Tests of waiting transactions race with go-ethereum's next block. Here that block comes after the test."""
    name = request.node.originalname
    if name in DIFFERENCES:
        request.applymarker(pytest.mark.xfail(reason=DIFFERENCES[name], strict=True))
    waits = any(word in name for word in ("replace_transaction", "modify_transaction", "unmined")) and "already_mined" not in name
    web3.manager.request_blocking("evm_setAutomine", [not waits])
    yield
    web3.manager.request_blocking("evm_mine", [])


class TestEth(module_testing.EthModuleTest):
    pass


class TestNet(module_testing.NetModuleTest):
    pass


class TestTxPool(module_testing.GoEthereumTxPoolModuleTest):
    pass


class TestDebug(module_testing.GoEthereumDebugModuleTest):
    pass


class TestWeb3(module_testing.Web3ModuleTest):
    def _check_web3_client_version(self, client_version):
        assert "ledgerd" in client_version
