# ActiveRecord: migrations, which take an advisory lock, and the steps of Rails' "Getting Started".

require 'logger'
require 'active_record'
require 'stringio'

ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
ActiveRecord::Migration.verbose = false

class CreateArticles < ActiveRecord::Migration[7.2]
  def change
    create_table :articles do |t|
      t.string :title, null: false, index: { unique: true }
      t.timestamps
    end
    create_table :comments do |t|
      t.text :body
      t.references :article, null: false, foreign_key: true
    end
  end
end

class AddTagsToArticles < ActiveRecord::Migration[7.2]
  def change
    add_column :articles, :tags, :string, array: true, default: []
  end
end

class Article < ActiveRecord::Base
  has_many :comments, dependent: :destroy
end

class Comment < ActiveRecord::Base
  belongs_to :article
end

def migrate
  migrations = [CreateArticles.new('CreateArticles', 1), AddTagsToArticles.new('AddTagsToArticles', 2)]
  pool = ActiveRecord::Base.connection_pool
  puts "applied #{ActiveRecord::Migrator.new(:up, migrations, pool.schema_migration, pool.internal_metadata).migrate.size}"
  puts schema.scan(/create_(?:table|schema) "(.*?)"/).join(' ')
end

def schema = ActiveRecord::SchemaDumper.dump(ActiveRecord::Base.connection_pool, StringIO.new).string

# As db:schema:dump and db:schema:load.
def dump_schema = print(schema)
def load_schema = load(ARGV.fetch(1))

def tutorial
  hello, other = ['Hello Rails', 'Other'].map { |title| Article.create!(title: title) }
  [hello, hello, other].each { |article| article.comments.create!(body: 'Nice') }
  hello.with_lock { hello.update!(tags: %w[ruby rails]) }
  other.destroy!
  p Article.joins(:comments).where('? = ANY (tags)', 'ruby').group(:title).count.to_a
  Article.create!(title: 'Hello Rails')
rescue ActiveRecord::RecordNotUnique
  puts 'not unique'
end

send(ARGV.fetch(0))
