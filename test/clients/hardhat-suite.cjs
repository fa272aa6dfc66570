// A suite of reverts, time and snapshots for Hardhat 2 and 3. It passes on Hardhat Network.

module.exports = ({ ethers, helpers, expect }) => {
  const { time } = helpers
  const send = (method, ...params) => ethers.provider.send(method, params)

  async function deployed() {
    const opensAt = (await time.latest()) + 86_400
    return { opensAt, vault: await ethers.deployContract('Vault', [opensAt]) }
  }

  describe('with ethers', () => {
    let vault, opensAt
    beforeEach(async () => ({ vault, opensAt } = await helpers.loadFixture(deployed)))

    for (const [name, overrides] of [['default gas', {}], ['a fixed gas', { gasLimit: 1_000_000 }]]) {
      it(`reverts with ${name}`, async () => {
        await expect(vault.add(0, overrides)).to.be.revertedWith('nothing to add')
        await expect(vault.open(overrides)).to.be.revertedWithCustomError(vault, 'VaultClosed').withArgs(opensAt)
        await expect(ethers.deployContract('Vault', [1], overrides)).to.be.revertedWith('in the past')
        await vault.add(200, overrides)
        await expect(vault.add(200, overrides)).to.be.revertedWithPanic(0x11)
      })
    }

    it('makes the block of a transaction that reverts', async () => {
      const before = await time.latestBlock()
      await expect(vault.add(0, { gasLimit: 1_000_000 })).to.be.revertedWith('nothing to add')
      const block = await ethers.provider.getBlock(before + 1)
      expect((await ethers.provider.getTransactionReceipt(block.transactions[0])).status).to.equal(0)
    })

    it('gives each block a later time', async () => {
      for (let i = 0; i < 8; i++) {
        const before = await time.latest()
        await vault.add(1)
        expect(await time.latest()).to.be.above(before)
      }
    })

    it('opens at the second', async () => {
      await time.increaseTo(opensAt - 2)
      await time.setNextBlockTimestamp(opensAt - 1)
      await expect(vault.open()).to.be.revertedWithCustomError(vault, 'VaultClosed')
      await time.setNextBlockTimestamp(opensAt)
      const next = (await time.latestBlock()) + 1
      await expect(vault.open()).to.emit(vault, 'Opened').withArgs(opensAt, next)
    })

    it('mines many blocks with an interval', async () => {
      const first = await time.latestBlock()
      await helpers.mine(500, { interval: 200 })
      const [a, b] = await Promise.all([first + 100, first + 500].map((n) => ethers.provider.getBlock(n)))
      expect(b.timestamp - a.timestamp).to.equal(400 * 200)
      await expect(vault.open()).to.emit(vault, 'Opened')
    })

    it('returns to a snapshot with its clock and its waiting transactions', async () => {
      await send('evm_setAutomine', false)
      await vault.add(5)
      const snapshot = await helpers.takeSnapshot()
      await time.increase(100_000)
      await snapshot.restore()
      expect([await vault.count(), await vault.count({ blockTag: 'pending' })]).to.deep.equal([0n, 5n])
      await send('evm_setAutomine', true)
      await vault.add(1)
      expect(await vault.count()).to.equal(6n)
      expect(await time.latest()).to.be.below(opensAt)
    })

    it('has twenty accounts', async () => {
      await vault.connect((await ethers.getSigners())[19]).add(1)
    })
  })
}
