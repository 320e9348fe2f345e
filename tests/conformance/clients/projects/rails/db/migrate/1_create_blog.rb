class CreateBlog < ActiveRecord::Migration[6.1]
  def change
    enable_extension "pgcrypto"
    reversible do |direction|
      direction.up { execute "CREATE TYPE verdict AS ENUM ('reject', 'accept')" }
      direction.down { execute "DROP TYPE verdict" }
    end
    create_table :authors, id: :uuid, comment: "People who write" do |t|
      t.string :name, null: false, limit: 80, index: { unique: true }
      t.timestamps
    end
    create_table :posts do |t|
      t.references :author, type: :uuid, null: false, foreign_key: true
      t.string :title, comment: "Shown in lists"
      t.string :state, null: false, default: "draft"
      t.decimal :price, precision: 8, scale: 2, default: 0
      t.string :tags, array: true, default: []
      t.jsonb :facts, default: {}
      t.integer :lock_version, null: false, default: 0
      t.timestamps
    end
    # Rails 6.1 leaves a table with an enum column out of schema.rb, so the enum has a table of its own.
    create_table :reviews do |t|
      t.column :verdict, :verdict, null: false, default: "reject"
    end
  end
end
