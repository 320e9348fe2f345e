class ExtendBlog < ActiveRecord::Migration[6.1]
  def change
    enable_extension "citext"
    add_column :authors, :email, :citext
    add_index :authors, "lower((name)::text)", name: "authors_lower_name", where: "email IS NOT NULL"
    add_index :posts, :tags, using: :gin
    add_index :posts, [:title, :created_at], order: { created_at: :desc }
    add_check_constraint :posts, "price >= 0", name: "no_negative_price"
    change_column_null :posts, :title, false, "Untitled"
    change_column_default :posts, :price, from: 0, to: 1
    rename_column :posts, :title, :headline
    rename_table :authors, :writers
  end
end
