class Author < ActiveRecord::Base
  has_many :posts, dependent: :destroy
  validates :name, uniqueness: { case_sensitive: false }
end
