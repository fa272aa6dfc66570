// Prints a transfer of tokens that ethers has signed. Arguments: URL of the node, key, token,
// receiver, amount, access list in JSON.

const { Contract, JsonRpcProvider, Wallet } = require('ethers')

async function sign(url, key, token, to, amount, accessList) {
  const provider = new JsonRpcProvider(url)
  const wallet = new Wallet(key, provider)
  const { transfer } = new Contract(token, ['function transfer(address, uint256)'])
  const call = await transfer.populateTransaction(to, amount, { type: 1, gasLimit: 100_000, accessList: JSON.parse(accessList) })
  console.log(await wallet.signTransaction(await wallet.populateTransaction(call)))
  provider.destroy()
}

sign(...process.argv.slice(2))
