"""Uses a token with Ape, and polls a filter of web3.py. Arguments: the URL, a private key, and the token's artifact."""
import json
import sys

import ape
from ape.contracts import ContractContainer
from ape_accounts import import_account_from_private_key
from ethpm_types import ContractType
from web3 import HTTPProvider, Web3

url, key, path = sys.argv[1:]
with open(path) as file:
    artifact = json.load(file)
Token = ContractContainer(ContractType(contractName="Token", abi=artifact["abi"], deploymentBytecode={"bytecode": artifact["bytecode"]}))
payee = "0x" + "12" * 20

with ape.networks.parse_network_choice(url):
    owner = import_account_from_private_key("owner", "passphrase", key)
    owner.set_autosign(True, passphrase="passphrase")
    token = owner.deploy(Token, "Coin", "C", 1000, required_confirmations=0)

    eth, resume = Web3(HTTPProvider(url)).eth, {"address": token.address}
    resume["fromBlock"] = eth.get_transaction_receipt(token.txn_hash).blockNumber + 1
    assert eth.get_logs(resume) == []
    listener = eth.filter(resume)
    for amount in range(1, 4):
        receipt = token.transfer(payee, amount, sender=owner, required_confirmations=0)
        assert [event.value for event in receipt.decode_logs(token.Transfer)] == [amount]
        polled = [log.transactionHash.to_0x_hex() for _ in range(12) for log in listener.get_new_entries()]
        assert polled == [receipt.txn_hash], polled
    with ape.reverts(token.ERC20InsufficientBalance):
        token.transfer(payee, 1000, sender=owner, required_confirmations=0)
    print("balance", token.balanceOf(payee, block_id=receipt.block_number))
